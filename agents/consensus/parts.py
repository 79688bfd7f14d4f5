"""Builds the sections of a prompt about one instrument, and stores the past votes that those sections show."""

from collections.abc import Iterator
from math import sqrt
from typing import Any

import numpy as np
from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.consensus.chart import PromptCharts, candles_of, latest
from quorum.agents.consensus.figures import is_upcoming, valuation_ratios, year_before
from quorum.agents.consensus.market import returns_of
from quorum.agents.consensus.slots import SlotSource, value_on
from quorum.agents.consensus.stories import stories_of
from quorum.agents.desk import Desk
from quorum.agents.ingestion.text_window import count_and_mean_sentiment
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory.recall import with_similar_trades
from quorum.agents.policy.ways_of_asking import way_of_asking
from quorum.agents.state.consensus import Prediction
from quorum.ledger.position import sign
from quorum.market.frame import row_id
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import Reading
from quorum.schemas.events.parts import AccountPart, CandlesPart, FigurePart, Period, TermsPart, ValuePart, VotePart
from quorum.schemas.events.verdicts import ANALYSIS, PricePart, PromptPart, VerdictGiven
from quorum.schemas.fields import as_name
from quorum.schemas.periods import NEXT_EARNINGS, SHARES
from quorum.schemas.prompts import mask_factors
from quorum.schemas.zones import DAY_S
from quorum.series.bars import VOLUME

VOTES_SHOWN = 8
"""Number of a model's earlier votes on an instrument that it sees."""
_SIDES = {1: "long", -1: "short", 0: "flat"}


def parts_of(desk: Desk, instrument: InstrumentState) -> tuple[PricePart, *tuple[PromptPart, ...]]:
    """Return the sections of a prompt about one instrument, with the price first and the news last."""
    stories, left_out = stories_of(desk, instrument)
    price = replace(_price_part(desk, instrument), texts_left_out=left_out)
    others = [*_for_slots(desk, instrument, price), *stories]
    return price, *others


def _last_event(instrument: InstrumentState) -> tuple[str, int]:
    """Return the id of an instrument's last market event, and when it was observed; 0 if it has had none."""
    if instrument.market.row is None:
        return "", 0
    kind, _, number, _, observed_at, values, id = instrument.market.row
    return id or row_id(instrument.name, kind, int(values[5]), number), observed_at


def _price_part(desk: Desk, instrument: InstrumentState) -> PricePart:
    """Build the section with an instrument's price, its built-in indicators and the tone of its news."""
    market = instrument.market
    cites, seen_at = _last_event(instrument)
    count, sentiment = count_and_mean_sentiment(desk, instrument.name)
    _, last_asked_price = desk.voting.questions.asked.get(instrument.name, (0, 0.0))
    mean_move = market.gain + market.loss

    price = PricePart(
        cites=cites,
        observed_at=seen_at,
        instrument=instrument.name,
        close=market.price,
        return_since_ask=market.price / last_asked_price - 1.0 if last_asked_price > 0.0 else 0.0,
        ema_fast=market.ema_fast,
        ema_slow=market.ema_slow,
        rsi=100.0 * (market.gain / mean_move) if mean_move > 0.0 else 50.0,
        atr=market.atr,
        volatility=sqrt(market.variance),
        drawdown=market.close / market.peak - 1.0 if market.peak > 0.0 else 0.0,
        bars=market.bars,
        text_count=count,
        text_sentiment=sentiment,
    )
    return with_similar_trades(desk, instrument, price) if desk.book.rag and desk.book.rag.show_to_models else price


def _for_slots(desk: Desk, instrument: InstrumentState, price: PricePart) -> Iterator[PromptPart]:
    """Yield the sections that fill the placeholders of the book's prompt, apart from the price and the news."""
    chart = desk.derived(PromptCharts)
    if terms := _terms_fields(desk, instrument, chart.slots):
        yield TermsPart(cites=price.cites, observed_at=price.observed_at, **terms)

    for source in chart.sources:
        subject = instrument if source.instrument is None else desk.instrument_list[source.instrument]
        part = _published(desk, source, subject) if source.series else _from_candles(desk, source, subject)
        if part:
            yield part

    if "market" in chart.slots and (returns := returns_of(desk, instrument, price)):
        yield returns
    if desk.series or desk.voting.readings:
        yield from _figure_parts(desk, instrument)
    if "account" in chart.slots:
        yield _account_part(desk, instrument.routed_listing, price)
    if "votes" in chart.slots:
        for model in desk.book.asked:
            yield from desk.voting.questions.votes.get(f"{model} {price.instrument}", ())


def _terms_fields(desk: Desk, instrument: InstrumentState, slots: frozenset[str]) -> dict[str, Any]:
    """Return the fields of a `TermsPart` that the prompt's placeholders need, such as the time, horizon and costs."""
    book = desk.book
    features = desk.book.features
    terms: dict[str, Any] = {}
    if instrument.spec.name and slots and ("name" in slots or book.analysts.mask):  # the mask removes it from texts
        terms["name"] = as_name(instrument.spec.name)

    minute = desk.now - desk.now % NS_PER_MIN  # live, a question is a moment later than in its replay
    opens_in = instrument.calendar.opens_at(minute) - minute if instrument.calendar else 0
    if "time" in slots:
        zone = book.calendars[instrument.spec.calendar].zone if instrument.calendar else "UTC"
        terms |= {"asked_at": minute, "opens_in_min": opens_in // NS_PER_MIN, "zone": zone}
    elif slots and opens_in:
        # The market is closed, so the time is given even without that placeholder.
        terms["asked_at"] = minute

    if "indicators" in slots:
        terms |= {
            "bar_s": features.bar_s,
            "periods": (features.ema_fast, features.ema_slow, features.rsi, features.atr),
        }
    if "horizon" in slots:
        horizon_min = 0 if book.votes_on_weights else book.strategy.bias_ttl_min
        terms |= {"horizon_min": horizon_min, "every_min": book.analysts.every_min}
        if features.bar_s > 60 * book.analysts.every_min:
            terms["bar_s"] = features.bar_s

    if "costs" in slots:
        # The cost of a round trip. Slippage is left out, because each seed has its own.
        bps = float(10_000 * (valuation.fee_rate(desk, instrument, 1) + valuation.fee_rate(desk, instrument, -1)))
        terms |= {"round_trip_bps": round(10 * bps) / 10, "shortable": instrument.is_shortable}
    if "rule" in slots:
        terms["rule"] = _rule_opinion(desk, instrument)
    return terms


def _rule_opinion(desk: Desk, instrument: InstrumentState) -> str:
    """Return the side that the strategy wants. The book's own averages stand in for a built-in one.

    They do not depend on fills, so books that differ only in their limits or stops share their questions.
    """
    market = instrument.market
    stated = instrument.signal.stated
    settings = desk.book.strategy
    # The user's own code or another program states its side. A side that the book has given up counts as flat.
    if settings.code or settings.rule == "external":
        if not stated:
            return "undecided"
        return _SIDES[0 if stated.is_locked_out else stated.side]

    side = sign(market.ema_fast - market.ema_slow)
    return _SIDES[side] if side and market.bars >= desk.book.features.ema_slow else "undecided"


def _from_candles(desk: Desk, source: SlotSource, instrument: InstrumentState) -> CandlesPart | ValuePart | None:
    """Build the section that shows a slot's candles, or its indicator on them. Return None if there are none yet."""
    cites, seen_at = _last_event(instrument)
    kept = candles_of(desk, instrument, source.bar_s)
    # A table shows the unfinished candle too. An indicator uses only closed ones.
    forming = [kept.forming] if kept.forming and source.indicator is None else []
    shown = [*kept.closed, *forming][-source.candles :]
    candles = np.array([(bar.open, bar.high, bar.low, bar.close, bar.volume, bar.start) for bar in shown], np.float64)
    if not (seen_at and len(candles)):
        return None

    # A masked prompt hides the real level of prices, so the indicator is also computed on rescaled candles.
    if source.indicator is not None:
        price_factor, volume_factor = mask_factors(instrument.market.price, candles[:, VOLUME].tolist())
        factors = price_factor, price_factor, price_factor, price_factor, volume_factor, 1.0
        masked = value_on(source.indicator, candles * factors, source.bar_s)
        value = value_on(source.indicator, candles, source.bar_s)
        return ValuePart(cites=cites, observed_at=seen_at, slot=source.slot, value=value, masked=masked)

    columns = (candles.T + 0.0).tolist()  # adding 0.0 turns -0.0 into 0.0
    first, high, low, close, volume, times = map(tuple, columns)
    has_dates = source.bar_s >= DAY_S and "time" in desk.derived(PromptCharts).slots
    return CandlesPart(
        cites=cites,
        observed_at=seen_at,
        slot=source.slot,
        instrument=instrument.name,
        bar_s=source.bar_s,
        last_price=instrument.market.price,
        opened_s=tuple(map(int, times)),
        days=_trading_days(instrument, [each.start for each in shown]) if has_dates else (),
        open=first,
        high=high,
        low=low,
        close=close,
        volume=volume,
        is_forming=bool(forming),
    )


def _trading_days(instrument: InstrumentState, starts_s: list[int]) -> tuple[int, ...]:
    """Return the trading day that each bar begins with, in days since 1970."""
    starts = np.array(starts_s, np.int64) * NS_PER_S
    if calendar := instrument.calendar:
        starts = calendar.days.take(calendar.day_closes.searchsorted(starts, "right"), mode="clip")
    return tuple((starts // NS_PER_DAY).tolist())


def _cited(reading: Reading) -> dict[str, Any]:
    cites = as_name(f"{reading.key}/{reading.name}/{reading.about}/{reading.observed_at}")  # its id, if it was imported
    return {"cites": cites, "observed_at": reading.observed_at, "about": reading.about, "value": reading.value}


def _published(desk: Desk, source: SlotSource, instrument: InstrumentState) -> ValuePart | None:
    found = latest(desk, instrument, source.series)
    return ValuePart(slot=source.slot, **_cited(found[-1])) if found else None


def _figure_parts(desk: Desk, instrument: InstrumentState) -> Iterator[FigurePart]:
    """Yield each known figure. Of several series for the same one, the most recent counts."""
    known: dict[tuple[str, Period], list[Reading]] = {}
    for name, figure in desk.derived(PromptCharts).figures.items():
        if found := latest(desk, instrument, name):
            known[figure] = max(found, known.get(figure, found), key=lambda each: each[-1].about)
    for (label, period), found in known.items():
        yield FigurePart(label=label, period=period, year_before=year_before(found), **_cited(found[-1]))
    if not desk.derived(PromptCharts).figures:
        return

    # The number of shares is as reported, so it does not fit the price after a later split.
    shares = latest(desk, instrument, SHARES)
    split_at = max(instrument.market.actions.get("split", 0), desk.voting.past_splits.get(instrument.name, 0))
    if shares and shares[-1].about > split_at:
        for label, value in valuation_ratios(known, shares[-1].value * instrument.market.price):
            cited: dict[str, Any] = _cited(shares[-1]) | {"value": value}
            yield FigurePart(label=label, period="valuation", **cited)

    for announced in latest(desk, instrument, NEXT_EARNINGS)[-1:]:
        if is_upcoming(announced.value, desk.now):
            yield FigurePart(label="next earnings", period="date", **_cited(announced))


def _account_part(desk: Desk, instrument: InstrumentState, price: PricePart) -> AccountPart:
    """Build the section with the book's equity and cash, and its position in an instrument."""
    position = instrument.position
    equity = float(valuation.equity(desk))
    percent = 100 / equity if equity else 0.0
    # Adding 0.0 turns -0.0 into 0.0.
    return AccountPart(
        cites=price.cites,
        observed_at=price.observed_at,
        position_pct=float(valuation.position_value(desk, instrument)) * abs(percent) + 0.0,
        cash_pct=float(valuation.cash(desk)) * abs(percent) + 0.0,
        positions=len([name for name in desk.active if desk.instruments[name].position.quantity]),
        entry_price=float(instrument.entry_price()) if position.quantity else None,
        quantity=float(position.quantity) + 0.0,
        equity=equity,
        currency=desk.book.currency,
    )


def remember_vote(desk: Desk, event: VerdictGiven) -> None:
    """Store a vote to show in later prompts. A HOLD is never scored, so it stays only until the next vote.

    Its reasoning is dropped, since it could carry a prompt injection.
    """
    if "votes" not in desk.derived(PromptCharts).slots:
        return
    is_known = event.model in desk.book.asked and event.instrument in desk.instruments
    if not is_known or event.question.startswith(ANALYSIS):
        return
    # The list is newest first, and is changed in place.
    votes = desk.voting.questions.votes.setdefault(f"{event.model} {event.instrument}", [])
    if any(each.cites == event.repeats for each in votes):  # one answer was counted again, in a repeated vote
        return
    votes[:] = [each for each in votes if each.action != "HOLD"]

    # If many votes await their outcome, the newest makes room. Otherwise a long horizon would never show an outcome.
    pending = [each for each in votes if each.return_pct is None]
    if len(pending) >= VOTES_SHOWN // 2 and event.action != "HOLD":
        votes.remove(pending[0])

    vote = VotePart(
        cites=event.id,
        observed_at=event.observed_at,
        model=event.model,
        action=event.action,
        confidence=event.confidence,
    )
    votes[:] = vote, *votes[: VOTES_SHOWN - 1]


def remember_outcome(desk: Desk, call: Prediction) -> None:
    """Record how the price moved after a past vote, so that later prompts can show it. Forget a superseded vote."""
    votes = desk.voting.questions.votes.get(f"{call.model} {call.instrument}", [])
    if call.is_superseded:
        votes[:] = [vote for vote in votes if vote.cites != call.id]
    elif call.is_scored:
        votes[:] = [replace(vote, return_pct=call.return_pct) if vote.cites == call.id else vote for vote in votes]


def adapt(desk: Desk, before: Book) -> None:
    """Forget the past votes of each model that is now asked in another way, since they are not its own any more."""
    changed = {name for name in before.asked if way_of_asking(before, name) != way_of_asking(desk.book, name)}
    state = desk.voting.questions
    state.votes = {key: votes for key, votes in state.votes.items() if not (votes and votes[0].model in changed)}
