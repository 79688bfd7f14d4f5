"""Builds the sections of a prompt about one instrument. Each is a `PromptPart`, and cites the event that it reflects.

A *slot* is a placeholder in the prompt's template. Apart from the price and the news, a section is built only if a slot
asks for it.
"""

from collections.abc import Iterator
from math import sqrt
from typing import Any

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from quorum.agents import valuation
from quorum.agents.consensus.chart import PromptDataNeeds, candles_of, recent_readings, yearly_range
from quorum.agents.consensus.exact_times import has_exact_times, shown_price, with_exact_times
from quorum.agents.consensus.figures import is_upcoming, valuation_ratios, value_a_year_before
from quorum.agents.consensus.market import returns_section
from quorum.agents.consensus.past_votes import votes_key
from quorum.agents.consensus.plans import plans_for
from quorum.agents.consensus.prompt import name_in_prompt
from quorum.agents.consensus.slots import SlotSource, indicator_value
from quorum.agents.consensus.stories import select_stories
from quorum.agents.desk import Desk
from quorum.agents.ingestion.text_window import count_and_mean_sentiment
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory.recall import with_similar_trades
from quorum.agents.state.consensus import NEVER_SHOWN
from quorum.ledger.position import sign
from quorum.market.frame import row_id
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import AnalysisRequested, Reading
from quorum.schemas.events.parts import AccountPart, CandlesPart, FigurePart, Period, TermsPart, ValuePart
from quorum.schemas.events.verdicts import PricePart, PromptPart
from quorum.schemas.fields import as_name
from quorum.schemas.periods import EPS_ESTIMATE, NEXT_EARNINGS, REVENUE_ESTIMATE, SECTOR, SECTORS, SHARES
from quorum.schemas.prompts import mask_factors
from quorum.schemas.zones import DAY_S
from quorum.series.bars import VOLUME

_SIDE_NAMES = {1: "long", -1: "short", 0: "flat"}
_COMPANY_EXTRAS = (
    ("consensus", "date", "the date of the next earnings"),
    ("consensus", "estimate", "the earnings consensus"),
    ("sector", "sector", "the sector"),
)
"""The extras that need a source, each with the `period` of its figure and its name in a prompt."""


def prompt_sections(
    desk: Desk, instrument: InstrumentState, request: AnalysisRequested | None = None
) -> tuple[PricePart, *tuple[PromptPart, ...]]:
    """Return the sections of a prompt about one instrument, with the price first and the news last.

    `request` is that of a person who asks at a time of their own, and about an account of their own.
    """
    stories, texts_left_out = select_stories(desk, instrument)
    price = replace(_price_section(desk, instrument), texts_left_out=texts_left_out)
    other_sections = [*_placeholder_sections(desk, instrument, price, request.account if request else None), *stories]
    if request or has_exact_times(desk.book):
        last_asked_at = request.last_asked_at if request else desk.voting.questions.answered_at.get(instrument.name, 0)
        other_sections = [*with_exact_times(desk, instrument, other_sections, last_asked_at)]
    return price, *other_sections


def _last_market_event(instrument: InstrumentState) -> tuple[str, int]:
    """Return the id of an instrument's last market event and when it was observed, or "" and 0 if it has had none."""
    if instrument.market.row is None:
        return "", 0
    kind, _, number, _, observed_at, values, event_id = instrument.market.row
    # A backtest's rows carry no id, so it is derived. A bar's id includes its length, the last of its values.
    length_ns = values[5]
    return event_id or row_id(instrument.name, kind, int(length_ns), number), observed_at


def _price_section(desk: Desk, instrument: InstrumentState) -> PricePart:
    """Build the prompt's section with an instrument's price, its built-in indicators and the tone of its news."""
    market = instrument.market
    event_id, observed_at = _last_market_event(instrument)
    text_count, text_sentiment = count_and_mean_sentiment(desk, instrument.name)

    price = shown_price(desk, instrument)
    last_shown_price = desk.voting.questions.last_shown.get(instrument.name, NEVER_SHOWN).price
    return_since_last_question = price / last_shown_price - 1.0 if last_shown_price > 0.0 else 0.0

    # The RSI is the mean gain's share of the mean absolute move. Without any move it is neutral.
    mean_move = market.gain + market.loss
    rsi = 100.0 * (market.gain / mean_move) if mean_move > 0.0 else 50.0

    section = PricePart(
        cites=event_id,
        observed_at=observed_at,
        instrument=instrument.name,
        close=price,
        return_since_ask=return_since_last_question,
        ema_fast=market.ema_fast,
        ema_slow=market.ema_slow,
        rsi=rsi,
        atr=market.atr,
        volatility=sqrt(market.variance),
        drawdown=market.close / market.peak - 1.0 if market.peak > 0.0 else 0.0,
        bars=market.bars,
        text_count=text_count,
        text_sentiment=text_sentiment,
    )
    if desk.cached(PromptDataNeeds).range_bar_s:
        low, high, weeks = yearly_range(desk, instrument, price)
        section = replace(section, range_low=low, range_high=high, range_weeks=weeks)
    if desk.book.rag and desk.book.rag.show_to_models:
        return with_similar_trades(desk, instrument, section)
    return section


def _placeholder_sections(
    desk: Desk, instrument: InstrumentState, price: PricePart, own_account: AccountPart | None
) -> Iterator[PromptPart]:
    """Yield the sections that fill the placeholders (slots) of the book's prompt, apart from the price and the news."""
    needs = desk.cached(PromptDataNeeds)

    # A company's figures come from external series, archived or live. Without a slot for them, there are none.
    has_external_series = bool(desk.series or desk.voting.external_series_values)
    figures = [*_fundamentals_sections(desk, instrument)] if has_external_series else []

    # The terms of the vote are its time, horizon, costs and the like. They cite the same market event as the price.
    if context := _context_fields(desk.book, instrument, needs.slots, desk.now):
        unknown = _unknown_extras(desk, instrument, figures)
        yield TermsPart(cites=price.cites, observed_at=price.observed_at, unknown=unknown, **context)

    # A placeholder for candles, an indicator or an external series may name another instrument than the question's.
    for source in needs.placeholder_sources:
        subject = instrument if source.instrument_index is None else desk.instrument_list[source.instrument_index]
        section = _series_section(desk, source, subject) if source.series else _candles_section(desk, source, subject)
        if section:
            yield section

    if "market" in needs.slots and (returns := returns_section(desk, instrument, price)):
        yield returns

    yield from figures
    if "account" in needs.slots:
        account = own_account or _account_section(desk, instrument.routed_listing, price)
        yield account
        yield from plans_for(desk, instrument.name, account)
    if "votes" in needs.slots:
        for model in desk.book.asked:
            yield from desk.voting.questions.past_votes.get(votes_key(model, price.instrument), ())


def _context_fields(book: Book, instrument: InstrumentState, slots: frozenset[str], now: int) -> dict[str, Any]:
    """Return the `TermsPart` fields that the prompt's placeholders (`slots`) need, such as time, horizon and costs."""
    features = book.features
    fields: dict[str, Any] = {}
    has_placeholders = bool(slots)  # false for a book with only built-in voters and no prompt, which needs no context

    # A masked prompt hides which instrument it is about. It needs the name too, in order to remove it from the texts.
    needs_name = "name" in slots or book.analysts.mask
    if has_placeholders and needs_name and instrument.spec.name:
        fields["name"] = as_name(instrument.spec.name)
    if has_placeholders and "symbol" in book.analysts.extras:
        fields["symbol"] = name_in_prompt(book, instrument.spec)

    # The time is rounded down to the minute, because a live question is asked a little later than in its replay.
    asked_at = now - now % NS_PER_MIN
    until_open_ns = instrument.calendar.opens_at(asked_at) - asked_at if instrument.calendar else 0
    is_market_closed = until_open_ns != 0
    if "time" in slots:
        fields["asked_at"] = asked_at
        fields["opens_in_min"] = until_open_ns // NS_PER_MIN
        fields["zone"] = book.calendars[instrument.spec.calendar].zone if instrument.calendar else "UTC"
    elif has_placeholders and is_market_closed:
        fields["asked_at"] = asked_at  # the last price is then older than the question

    if "indicators" in slots:
        fields["bar_s"] = features.bar_s
        fields["periods"] = features.ema_fast, features.ema_slow, features.rsi, features.atr
    if "horizon" in slots:
        fields |= _horizon_fields(book)
    if "costs" in slots:
        fields["round_trip_bps"] = _round_trip_cost_bps(book, instrument)
        fields["shortable"] = instrument.is_shortable
    if "rule" in slots:
        fields["rule"] = _strategy_opinion(book, instrument)
    return fields


def _horizon_fields(book: Book) -> dict[str, int]:
    """Return the fields of a prompt that tell the voters how long their vote holds, and how often they are asked."""
    fields = {
        # Portfolio weights have no horizon. They hold until the next question.
        "horizon_min": 0 if book.votes_on_weights else book.strategy.bias_ttl_min,
        "every_min": book.analysts.every_min,
    }

    # A question needs a new price, so bars that are longer than the interval set the pace.
    if book.features.bar_s > 60 * book.analysts.every_min:
        fields["bar_s"] = book.features.bar_s
    return fields


def _round_trip_cost_bps(book: Book, instrument: InstrumentState) -> float:
    """Return the cost of buying and selling an instrument that a prompt states, in basis points to one decimal."""
    # Slippage is left out, because it differs with a backtest's random seed.
    fee_rate = valuation.fee_rate(book, instrument, side=1) + valuation.fee_rate(book, instrument, side=-1)
    cost_bps = float(10_000 * fee_rate)
    return round(10 * cost_bps) / 10


def _strategy_opinion(book: Book, instrument: InstrumentState) -> str:
    """Return the side that the strategy wants, for a prompt: `long`, `short`, `flat` or `undecided`."""
    # The rule, or another program, has sent a target. If that is locked out, as after its position was
    # stopped out, it enters nothing and counts as flat.
    if not book.strategy.follows_book_averages:
        signal = instrument.signal.latest_target
        if not signal:
            return "undecided"
        return "flat" if signal.is_locked_out else _SIDE_NAMES[signal.side]

    # The book's averages stand in for the rule's target. They do not depend on fills, so books that differ only in
    # their limits or stops ask the same questions, and share the recorded answers.
    market = instrument.market
    trend_side = sign(market.ema_fast - market.ema_slow)
    is_warmed_up = market.bars >= book.features.ema_slow
    return _SIDE_NAMES[trend_side] if trend_side != 0 and is_warmed_up else "undecided"


def _candles_section(desk: Desk, source: SlotSource, instrument: InstrumentState) -> CandlesPart | ValuePart | None:
    """Build the section for a placeholder with a table of candles or an indicator. Return None without candles."""
    event_id, observed_at = _last_market_event(instrument)
    stored = candles_of(desk.voting, instrument, source.bar_s)

    # A table shows the unfinished candle too. An indicator uses only closed ones.
    forming = [stored.forming] if stored.forming and source.indicator is None else []
    candles = [*stored.closed, *forming][-source.candle_count :]
    if observed_at == 0 or not candles:
        return None
    table = np.array([(bar.open, bar.high, bar.low, bar.close, bar.volume, bar.start) for bar in candles], np.float64)

    last_price = shown_price(desk, instrument)
    if source.indicator is not None:
        # A masked prompt hides the real level of prices, so the indicator is also computed on rescaled candles.
        masked_value = indicator_value(source.indicator, _masked_candles(table, last_price), source.bar_s)
        value = indicator_value(source.indicator, table, source.bar_s)
        return ValuePart(cites=event_id, observed_at=observed_at, slot=source.slot, value=value, masked=masked_value)

    opens, highs, lows, closes, volumes, starts_s = (table.T + 0.0).tolist()  # adding 0.0 turns -0.0 into 0.0
    shows_dates = source.bar_s >= DAY_S and "time" in desk.cached(PromptDataNeeds).slots
    return CandlesPart(
        cites=event_id,
        observed_at=observed_at,
        slot=source.slot,
        instrument=instrument.name,
        bar_s=source.bar_s,
        last_price=last_price,
        opened_s=tuple(map(int, starts_s)),
        days=_trading_days(instrument, [candle.start for candle in candles]) if shows_dates else (),
        open=tuple(opens),
        high=tuple(highs),
        low=tuple(lows),
        close=tuple(closes),
        volume=tuple(volumes),
        is_forming=bool(forming),
    )


def _masked_candles(table: NDArray[np.float64], last_price: float) -> NDArray[np.float64]:
    """Rescale candles so that a model cannot recognize them. The columns are open, high, low, close, volume, start."""
    price_factor, volume_factor = mask_factors(last_price, table[:, VOLUME].tolist())
    column_factors = price_factor, price_factor, price_factor, price_factor, volume_factor, 1.0
    return table * column_factors


def _trading_days(instrument: InstrumentState, bar_starts_s: list[int]) -> tuple[int, ...]:
    """Return the trading day that each bar begins with, in days since 1970."""
    times = np.array(bar_starts_s, np.int64) * NS_PER_S
    # A session may begin on the evening before its date. So a bar belongs to the first day that closes after its start.
    if calendar := instrument.calendar:
        day_indices = calendar.day_closes.searchsorted(times, "right")
        times = calendar.days.take(day_indices, mode="clip")
    return tuple((times // NS_PER_DAY).tolist())


def _reading_fields(reading: Reading) -> dict[str, Any]:
    """Return the fields with which a prompt's section shows and cites one value of an external series.

    `about` is the time that the value describes, such as a quarter's end, and `observed_at` is when it became known.
    """
    citation = as_name(f"{reading.key}/{reading.name}/{reading.about}/{reading.observed_at}")
    return {"cites": citation, "observed_at": reading.observed_at, "about": reading.about, "value": reading.value}


def _series_section(desk: Desk, source: SlotSource, instrument: InstrumentState) -> ValuePart | None:
    """Build the section with the latest value of an external series. Return None if it has none yet."""
    readings = recent_readings(desk, instrument, source.series)
    return ValuePart(slot=source.slot, **_reading_fields(readings[-1])) if readings else None


def _fundamentals_sections(desk: Desk, instrument: InstrumentState) -> Iterator[FigurePart]:
    """Yield the prompt's sections with a company's reported figures, its valuation and its next earnings date."""
    figure_by_series = desk.cached(PromptDataNeeds).figures
    if not figure_by_series:
        return

    # Vendors name a figure differently, so several series may have it. The one whose last value is `about` the latest
    # period counts.
    readings_by_figure: dict[tuple[str, Period], list[Reading]] = {}
    for series_name, figure in figure_by_series.items():
        readings = recent_readings(desk, instrument, series_name)
        chosen = readings_by_figure.get(figure)
        if readings and (chosen is None or readings[-1].about >= chosen[-1].about):
            readings_by_figure[figure] = readings
    for (label, period), readings in readings_by_figure.items():
        year_before = value_a_year_before(readings)
        yield FigurePart(label=label, period=period, year_before=year_before, **_reading_fields(readings[-1]))

    yield from _valuation_sections(desk, instrument, readings_by_figure)

    earnings_dates = recent_readings(desk, instrument, NEXT_EARNINGS)
    if earnings_dates and is_upcoming(earnings_dates[-1].value, desk.now):
        yield FigurePart(label="next earnings", period="date", **_reading_fields(earnings_dates[-1]))
        if "consensus" in desk.book.analysts.extras:
            yield from _consensus_sections(desk, instrument, earnings_dates[-1])

    sectors = recent_readings(desk, instrument, SECTOR) if "sector" in desk.book.analysts.extras else []
    if sectors and (name := SECTORS.get(int(sectors[-1].value))):
        yield FigurePart(label=name, period="sector", **_reading_fields(sectors[-1]))


def _consensus_sections(desk: Desk, instrument: InstrumentState, earnings_date: Reading) -> Iterator[FigurePart]:
    """Yield what analysts expect of the next earnings. An estimate from before their date may be of the last ones."""
    for label, series_name in ("earnings per share", EPS_ESTIMATE), ("revenue", REVENUE_ESTIMATE):
        estimates = recent_readings(desk, instrument, series_name)
        if estimates and estimates[-1].about >= earnings_date.about:
            yield FigurePart(label=label, period="estimate", **_reading_fields(estimates[-1]))


def _unknown_extras(desk: Desk, instrument: InstrumentState, figures: list[FigurePart]) -> tuple[str, ...]:
    """Return, in words, the figures of a company that the book's `analysts.extras` ask for and its data lacks."""
    extras = desk.book.analysts.extras
    is_company = instrument.calendar is not None and instrument.spec.kind == "spot"
    if not (extras and is_company and desk.cached(PromptDataNeeds).figures):
        return ()
    known_periods = {figure.period for figure in figures}
    return tuple([words for extra, period, words in _COMPANY_EXTRAS if extra in extras and period not in known_periods])


def _valuation_sections(
    desk: Desk, instrument: InstrumentState, readings_by_figure: dict[tuple[str, Period], list[Reading]]
) -> Iterator[FigurePart]:
    """Yield the prompt's sections that relate a company's market value to its reported figures, such as earnings."""
    share_counts = recent_readings(desk, instrument, SHARES)
    if not share_counts:
        return
    share_count = share_counts[-1]

    # The number of shares is as reported, so it does not fit the price after a later split.
    counted_at = share_count.about
    last_split_at = max(instrument.market.actions.get("split", 0), desk.voting.past_splits.get(instrument.name, 0))
    if counted_at <= last_split_at:
        return

    market_value = share_count.value * shown_price(desk, instrument)
    for label, value in valuation_ratios(readings_by_figure, market_value):
        fields: dict[str, Any] = _reading_fields(share_count) | {"value": value}
        yield FigurePart(label=label, period="valuation", **fields)


def _account_section(desk: Desk, instrument: InstrumentState, price: PricePart) -> AccountPart:
    """Build the prompt's section with the book's equity and cash, and its position in an instrument."""
    quantity = instrument.position.quantity
    equity = float(valuation.equity(desk))
    pct_per_currency_unit = abs(100 / equity) if equity else 0.0

    # Adding 0.0 turns -0.0 into 0.0.
    return AccountPart(
        cites=price.cites,
        observed_at=price.observed_at,
        position_pct=float(valuation.position_value(desk, instrument)) * pct_per_currency_unit + 0.0,
        cash_pct=float(valuation.cash(desk)) * pct_per_currency_unit + 0.0,
        positions=len([name for name in desk.active_instruments if desk.instruments[name].position.quantity]),
        entry_price=float(instrument.entry_price()) if quantity else None,
        quantity=float(quantity) + 0.0,
        equity=equity,
        currency=desk.book.currency,
    )
