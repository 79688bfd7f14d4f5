"""Says why a book will not trade on an archive, or why its run has not traded, and what to change."""

from collections.abc import Iterable, Iterator

from quorum.archive.reader.archive import Archive
from quorum.connectors.voters import VOTERS
from quorum.connectors.voters.lexicons import TextVoter
from quorum.projection.wording.describe import setting_of
from quorum.reports.measures.decisions import ABSTAINED, QuestionRecord
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Book

READS_PRICES = "trend"
"""The only kind of voter that needs no text, except for a provider's models, which are shown prices and texts."""


def why_untraded(
    book: Book, watch: TradingWatch, orders: int, questions: QuestionRecord | None, span: tuple[int, int]
) -> tuple[str, str]:
    """Return why a run filled nothing, and the remedy. `questions` is None if the log does not contain them."""
    start, end = span
    approved = [at for each in watch.holdings.values() for at in each.approved_at]
    if approved and end - min(approved) < book.features.bar_s * NS_PER_S:
        return "the data ended before the first order could fill", "replay a longer span"
    if orders and not isinstance(book.strategy.rule, str):
        return f"none of {orders:,} orders was filled", "check the rule's limit and stop, and the volume"
    if orders:
        return (
            f"none of {orders:,} orders was filled; no bar had the volume for one lot within venue.max_volume_pct, the"
            " market was suspended or locked, or the data ended first"
        ), ""
    if watch.halts.refused:
        return watch.halts.refusals(), _remedy(limit for _, limit in watch.halts.refused)
    return _why_unasked(book, questions, end - start)


def _remedy(limits: Iterable[str]) -> str:
    """Return which settings to change, given the limits that refused entries."""
    places = [place for limit in limits for place in ("cash" * (limit == "lot_size"), setting_of(limit)) if place]
    return f"change {' or '.join(dict.fromkeys(places))}" if places else ""


def _why_unasked(book: Book, questions: QuestionRecord | None, span_ns: int) -> tuple[str, str]:
    """Return why the strategy never proposed a position, and the remedy."""
    features = book.features
    strategy = book.strategy
    bars = span_ns // (features.bar_s * NS_PER_S)
    if bars < (needed := strategy.warm_up_bars(features)):
        return (
            f"the run spans only {bars:,} bars, but the rule needs {needed:,}",
            "replay a longer span or lower the periods under features",
        )
    if strategy.mode == "advisory":
        hint = "features" if isinstance(strategy.rule, str) else "its warm-up (`quorum strategy check BOOK.yaml`)"
        setting = "cash, which must pay for a whole lot," if book.has_portfolio else "instruments.shortable"
        return "the rule never signaled a position that the book may take", f"check {setting} and {hint}"
    if questions is None:
        return "the strategy never proposed a position", "replay with the full log to see the votes"
    return _why_unfollowed(book, questions)


def _why_unfollowed(book: Book, questions: QuestionRecord) -> tuple[str, str]:
    """Return why no vote led to a position, and the remedy."""
    strategy = book.strategy
    buys, sells = (questions.consensus.get(action, 0) for action in ("BUY", "SELL"))
    if not buys and not sells:
        return _why_no_signal(book, questions)
    if not buys and not any(instrument.shortable for instrument in book.instruments if instrument.traded):
        return f"all {sells:,} signals were SELL, but instruments.shortable is false", ""
    if strategy.rule == "none" or strategy.mode == "override":
        return (
            f"{buys:,} votes were BUY and {sells:,} SELL, but none led to an entry",
            "check instruments.shortable, and see `quorum why RUN --at TIME`",
        )
    return (
        f"{buys + sells:,} votes were BUY or SELL, but the rule agreed with none before it expired",
        "raise strategy.bias_ttl_min, or set strategy.rule to none",
    )


def _why_no_signal(book: Book, questions: QuestionRecord) -> tuple[str, str]:
    if "weights" in questions.consensus:
        return "no instrument got a weight from a majority that pays for a lot", "see weights.csv, or raise cash"
    ended = sum(questions.none.values())
    if not ended and not questions.consensus and not questions.screened:
        return "the models were never asked", "check analysts.every_min"
    held = questions.consensus.get("HOLD", 0) + questions.screened
    if held > ended:
        return f"{held:,} of {held + ended:,} questions ended in HOLD", "check consensus.min_confidence"
    silent = why_silent(book, questions)
    remedy = "lower consensus.agree or ask other models" if book.consensus.agree > 1 else "ask other models"
    if any(_lacks_text(book, model, reason) for model, reason in _usually_silent(questions).items()):
        remedy = "import tweets or news for text.keys, or ask models that read prices"
    return f"{ended:,} questions ended without a signal{f' because {silent}' if silent else ''}", remedy


def why_silent(book: Book, questions: QuestionRecord) -> str:
    """Return which voters took no side in most questions without a signal, and why; empty if there are none."""
    reasons: dict[str, list[str]] = {}
    for model, reason in _usually_silent(questions).items():
        reasons.setdefault(_silence(book, model, reason), []).append(model)
    asked = len(book.analysts.models)
    return " and ".join(
        f"{len(models)} of {asked} voters ({', '.join(models)}) {why}" for why, models in reasons.items()
    )


def _usually_silent(questions: QuestionRecord) -> dict[str, str]:
    """Return the reason of each voter that took no side, for that one reason, in most questions without a signal."""
    ended = sum(questions.none.values())
    reasons = {}
    for model, counts in questions.silent.items():
        reason, count = max(counts.items(), key=lambda item: item[1])
        if 2 * count > ended:
            reasons[model] = reason
    return reasons


def _silence(book: Book, model: str, reason: str) -> str:
    if reason != ABSTAINED:
        return f"gave no answer ({reason.replace('_', ' ')})"
    return "had no text to read" if _lacks_text(book, model, reason) else "had no opinion"


def _lacks_text(book: Book, model: str, reason: str) -> bool:
    kind = book.models[model].kind if model in book.models else ""
    return reason == ABSTAINED and isinstance(VOTERS.get(kind), TextVoter)


def cautions(book: Book, archive: Archive, *, has_record: bool, has_past: bool = False) -> Iterator[str]:
    """Yield each reason why a book will not trade on an archive, with the setting to change.

    `has_record` is true if there are recorded answers, or a cassette for new ones; `has_past`, if earlier data warms
    the indicators.
    """
    if book.strategy.mode == "advisory":
        if book.strategy.rule == "none":
            yield "strategy.mode is advisory, which needs a rule, but strategy.rule is none; name one"
    elif not has_record:
        yield from _too_few_votes(book, archive)
    if not has_past:
        yield from _too_few_bars(book, archive)
    yield from _too_small(book)


def _too_few_votes(book: Book, archive: Archive) -> Iterator[str]:
    """Yield why no vote can succeed: its models are not asked, or have nothing to read."""
    asked = book.analysts.models
    needed = book.consensus.agree
    if book.on_unrecorded == "hold":
        yield "on_unrecorded is hold, but there are no recorded verdicts; pass --verdicts, or set it to ask"
        return
    readers = [name for name in asked if book.models[name].kind == READS_PRICES or book.models[name].is_outside]
    needed = min(2, needed) if book.consensus.weights == "accuracy" else needed
    if len(readers) >= needed or _shows_texts(book, archive):
        return
    able = f"only {', '.join(readers)} can vote" if readers else "none can vote"
    remedy = f"set consensus.agree to {len(readers)}" if readers else "name a model of kind trend"
    yield f"{needed} models must agree, but without texts {able}; import texts, or {remedy}"


def _shows_texts(book: Book, archive: Archive) -> bool:
    """Return whether the archive has a text that a question could show."""
    prompt = book.analysts.prompt
    is_shown = book.text.max_texts > 0 and (prompt is None or "texts" in prompt.shows)
    return is_shown and next(archive.texts(), None) is not None


def _too_few_bars(book: Book, archive: Archive) -> Iterator[str]:
    """Yield a caution if the rule needs more bars than the replay has."""
    first, last = archive.span
    bars = (last - first) // (book.features.bar_s * NS_PER_S) + 1
    needed = book.strategy.warm_up_bars(book.features)
    if book.strategy.mode != "override" and bars < needed:
        yield f"there are at most {bars:,} bars, but the rule needs {needed:,}; replay more, or lower its periods"


def _too_small(book: Book) -> Iterator[str]:
    """Yield a caution if the limits keep every order below the smallest size that an instrument accepts."""
    risk = book.risk
    cash = float(book.cash)
    if risk.order_quantity is not None:
        return
    size_pct = 100.0 if book.has_portfolio else risk.order_pct or 100.0
    largest = cash * min(filter(None, (size_pct, risk.max_position_pct, risk.max_exposure_pct))) / 100
    largest = min(largest, risk.max_order_notional or largest)
    smallest = min(float(instrument.min_notional) for instrument in book.instruments)
    if largest < smallest:
        yield (
            f"its largest order is worth {largest:,.2f} {book.currency}, but no instrument accepts less than"
            f" {smallest:,.2f}; raise cash or the limits of `risk`"
        )
