"""Explains in one sentence why a run made no trade, and which setting to change."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.connectors.voters import VOTERS
from quorum.connectors.voters.lexicons import TextVoter
from quorum.reports.measures.decisions import ABSTAINED, QuestionRecord
from quorum.reports.measures.standstill import TradingWatch
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.risk import RiskSettings

NO_TRADE = "No trade was made: "
BREAKER_SETTINGS: dict[str, str] = {rule: row.setting for rule, row in BREAKERS.items()}
"""Setting of each breaker, by the name that refusals use."""


def why_untraded(book: Book, watch: TradingWatch, orders: int, questions: QuestionRecord | None, span_ns: int) -> str:
    """Return why a run of this length filled nothing. `questions` is None if the log does not contain them."""
    if orders and not isinstance(book.strategy.rule, str):
        return f"{NO_TRADE}none of {orders:,} orders was filled; check the rule's limit and stop, and the volume."
    if orders:
        return (
            f"{NO_TRADE}none of {orders:,} orders was filled; no bar had the volume for one lot within"
            " venue.max_volume_pct, or the data ended first."
        )
    if watch.refused:
        return f"{NO_TRADE}{watch.refusals()}{_remedy(limit for _, limit in watch.refused)}."
    return f"{NO_TRADE}{_why_unasked(book, questions, span_ns)}."


def _remedy(limits: Iterable[str]) -> str:
    """Return which settings to change, given the limits that refused entries."""
    places = []
    for limit in limits:
        if limit == "lot_size":
            places.append("cash")
        if limit in BREAKER_SETTINGS:
            places.append(f"breakers.{BREAKER_SETTINGS[limit]}")
        elif limit in RiskSettings.__struct_fields__:
            places.append(f"risk.{limit}")
        elif limit in Instrument.__struct_fields__:
            places.append(f"the instrument's {limit}")
    return f"; change {' or '.join(dict.fromkeys(places))}" if places else ""


def _why_unasked(book: Book, questions: QuestionRecord | None, span_ns: int) -> str:
    """Return why the strategy never proposed a position."""
    features, strategy = book.features, book.strategy
    bars = span_ns // (features.bar_s * NS_PER_S)
    if strategy.rule == "ema_cross" and bars < features.ema_slow:
        return (
            f"the run spans only {bars:,} bars, but the slow average needs {features.ema_slow:,};"
            " replay a longer span or lower features.ema_slow"
        )
    if strategy.mode == "advisory":
        hint = "features" if isinstance(strategy.rule, str) else "its warm-up (`quorum strategy check BOOK.yaml`)"
        return f"the rule never signaled a position that the book may take; check instruments.shortable and {hint}"
    if questions is None:
        return "the strategy never proposed a position; replay with --log full to see the votes"
    buys, sells = (questions.consensus.get(action, 0) for action in ("BUY", "SELL"))
    if not buys and not sells:
        return _why_no_signal(book, questions)
    if not buys and not any(instrument.shortable for instrument in book.instruments):
        return f"all {sells:,} signals were SELL, but instruments.shortable is false"
    return (
        f"{buys + sells:,} votes were BUY or SELL, but the rule agreed with none before it expired;"
        " raise strategy.bias_ttl_min, or set strategy.rule to none"
    )


def _why_no_signal(book: Book, questions: QuestionRecord) -> str:
    ended = sum(questions.none.values())
    if not ended and not questions.consensus and not questions.screened:
        return "the models were never asked; check analysts.every_min"
    held = questions.consensus.get("HOLD", 0) + questions.screened
    if held > ended:
        return f"{held:,} of {held + ended:,} questions ended in HOLD; check consensus.min_confidence"
    silent = why_silent(book, questions)
    remedy = "lower consensus.agree or ask other models"
    if "no text to read" in silent:
        remedy = "import tweets or news for text.keys, or ask models that read prices"
    return f"{ended:,} questions ended without a signal{f' because {silent}' if silent else ''}; {remedy}"


def why_silent(book: Book, questions: QuestionRecord) -> str:
    """Return which voters took no side in most questions without a signal, and why; empty if there are none."""
    ended = sum(questions.none.values())
    reasons: dict[str, list[str]] = {}
    for model, counts in questions.silent.items():
        reason, count = max(counts.items(), key=lambda item: item[1])
        if 2 * count > ended:
            reasons.setdefault(_in_words(book, model, reason), []).append(model)
    asked = len(book.analysts.models)
    return " and ".join(
        f"{len(models)} of {asked} voters ({', '.join(models)}) {why}" for why, models in reasons.items()
    )


def _in_words(book: Book, model: str, reason: str) -> str:
    if reason != ABSTAINED:
        return f"gave no answer ({reason.replace('_', ' ')})"
    kind = book.models[model].kind if model in book.models else ""
    return "had no text to read" if isinstance(VOTERS.get(kind), TextVoter) else "had no opinion"
