"""Finds what a run's markets do that a replay does not model, and says so for each instrument.

Without a calendar, a replay takes a daily bar to last from midnight to midnight. That is right for crypto, so most
checks apply only to markets that close.
"""

import re
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from quorum.archive.price_faults import PriceFault
from quorum.books.deciding import session_ends_named
from quorum.display import formats
from quorum.ledger.rates import MAX_RATE_AGE_NS, Rates
from quorum.market.bars import LATE_BAR_S
from quorum.market.calendar import SATURDAY, SUNDAY, Calendar, calendars, entry_hours, weekday_of
from quorum.market.frame import Floats, Ints
from quorum.reports.measures.curves import total_return
from quorum.reports.measures.position_history import PositionHistory
from quorum.reports.measures.price_watch import kind_of
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.runs.caveat import Caveat, Remedy
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_MS, NS_PER_S
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.events.corporate_actions import CorporateActionApplied

Noted = Mapping[str, Mapping[str, list[int]]]
"""What imports have noted, by instrument; see `Report.unmodeled`."""
Faults = Mapping[str, Sequence[PriceFault]]
"""What the check of prices has found, by instrument."""
HOUR_NS = 60 * NS_PER_MIN
LONGEST_CLOSE_NS = 10 * NS_PER_DAY
"""Few holidays last longer, and those are known only from a calendar."""
LONGEST_HOLIDAY_NS = 14 * NS_PER_DAY
"""Longest pause that may be a holiday of a market without a calendar, such as the New Year in Vietnam."""
LONG_HOLE_DAYS = 5
"""Trading days without a price from which a longer pause is more than a holiday."""
LONG_HOLD_NS = 30 * NS_PER_DAY
"""Time in a position from which dividends or interest are likely to matter."""
MAX_NAMED = 3
MAX_LISTED = 20
_DAYS_OR_WEEKS = re.compile(r"""["']\d+[dw]["']""")
_NO_PRICES = np.empty(0, np.int64), np.empty(0)


class _Market(NamedTuple):
    """One instrument in a run, with its sampled prices. Times are in ns."""

    book: Book
    instrument: Instrument
    calendar: Calendar | None
    hours: Calendar | None
    """When `risk.hours` allows entries."""
    at: Ints
    prices: Floats
    holdings: PositionHistory
    noted: Mapping[str, list[int]]
    end: int
    most_at: Ints
    """Times of the instrument with the most prices."""
    actions: Sequence[CorporateActionApplied]
    is_live: bool

    @property
    def bar_ns(self) -> int:
        return self.book.features.bar_s * NS_PER_S

    @property
    def step_ns(self) -> int:
        """Time from one sample to the next while the market is open."""
        return max(self.bar_ns, self.book.mark_every_min * NS_PER_MIN)

    @property
    def closes(self) -> bool:
        """Whether the market closes: the book says so, or the prices leave out every Saturday or every Sunday."""
        if self.calendar or self.hours or self.book.periods_per_year != 365:  # noqa: PLR2004 - the book's own constant
            return True
        days = (self.at - 1) // NS_PER_DAY
        missing = set((np.arange(days[0], min(days[-1], days[0] + 7)) + 3) % 7) - set(((days + 3) % 7).tolist())
        return self.step_ns <= NS_PER_DAY and not missing.isdisjoint((SATURDAY, SUNDAY))

    @property
    def kind(self) -> str:
        """What it is, such as `stock`, `forex` or `crypto`."""
        return kind_of(self.instrument)

    @property
    def is_raw(self) -> bool:
        """Whether its prices are as they were traded, by the user's word or by that of their source."""
        return self.instrument.prices == "raw" or (not self.instrument.prices and "raw" in self.noted)

    @property
    def is_held_long(self) -> bool:
        """Whether it is spot, and was held for long enough that dividends or interest matter."""
        held_ns = sum(min(each.until, self.end) - each.since for each in self.holdings.held)
        return self.instrument.kind == "spot" and held_ns >= LONG_HOLD_NS

    @property
    def lacks_dividends(self) -> bool:
        """Whether it may be a stock, and was held for long without any data on its dividends."""
        is_known = "dividends" in self.noted or bool(self.actions) or self.instrument.prices == "adjusted"
        return not is_known and self.is_held_long and self.closes and self.kind == "stock"

    @property
    def has_long_bars(self) -> bool:
        """Whether the archive itself has bars of a day or more. Otherwise its first day has two samples."""
        return self.bar_ns >= NS_PER_DAY and bool((np.diff(self.at) > NS_PER_DAY - 2 * HOUR_NS).all())


def unmodeled(
    book: Book,
    watch: TradingWatch,
    prices: Mapping[str, tuple[Ints, Floats]],
    noted: Noted,
    faults: Faults,
    *,
    has_texts: bool,
) -> Iterator[Caveat]:
    """Yield a caveat for each feature of a run's markets that the backtest does not model.

    `has_texts` says whether the archive has news or tweets, which may tell what a close does not show yet.
    """
    reads_texts = has_texts and any(book.models[name].reads_texts for name in book.analysts.models)
    markets = _markets(book, watch, prices, noted)
    found: dict[str, dict[str, str]] = {}
    for market in markets:
        for kind, detail in (*_faults(market), *_of_price_faults(market, faults.get(market.instrument.id, ()))):
            looks_ahead = reads_texts and kind in ("inside_daily_bar", "inside_last_bar")
            found.setdefault("look_ahead" if looks_ahead else kind, {})[market.instrument.id] = detail
    for kind, name, detail in _of_currencies(book, prices, markets[0].end) if markets else ():
        found.setdefault(kind, {})[name] = detail
    for kind, (consequence, remedy, shared_code) in _CONSEQUENCES.items():
        if kind in found:
            values = {"fault": kind, "instruments": found[kind]} if shared_code else {"instruments": found[kind]}
            yield Caveat(shared_code or kind, f"{_listed(found[kind])}: {consequence}", values, remedy)


def may_refuse(book: Book, faults: Faults, fills_at: Container[int]) -> bool:
    """Return whether these faults may refuse a run that has fills in the bars with these ends."""
    grave = (fault for own in faults.values() for fault in own if fault.kind != "jump")
    kinds = {fault.kind for fault in grave if fault.kind != "wick" or fault.until in fills_at}
    return any((_CONSEQUENCES[kind].code or kind) not in book.replay.allow for kind in kinds)


def assumed_payments(
    book: Book, watch: TradingWatch, prices: Mapping[str, tuple[Ints, Floats]], noted: Noted
) -> Iterator[Caveat]:
    """Yield notes on the dividends and interest that a run took to be zero, and may have been right to."""
    markets = [each for each in _markets(book, watch, prices, noted) if len(each.at)]
    if stocks := {each.instrument.id: "" for each in markets if each.lacks_dividends and not each.is_raw}:
        finding = "Assumed for {instruments}: the prices include any dividends"
        remedy = Remedy(f"If they do not, {_ACTIONS.text}", for_frames=f"If they do not, {_ACTIONS.for_frames}")
        yield Caveat.of(
            "assumed", finding, remedy, instruments=_listed(stocks), in_brief="prices that include dividends"
        )
    pairs = [each.instrument.id for each in markets if each.is_held_long and each.kind == "forex"]
    if not book.venue.interest and (free := {name: "" for name in pairs if not book.venue.at(name).has_swaps}):
        remedy = Remedy("To pay or earn one, set {setting}", "venue.swap_long_pct")
        finding = "Assumed for {instruments}: no overnight swap"
        yield Caveat.of("assumed", finding, remedy, instruments=_listed(free), in_brief="no overnight swap")


def _markets(book: Book, watch: TradingWatch, prices: Mapping[str, tuple[Ints, Floats]], noted: Noted) -> list[_Market]:
    """Return the book's instruments with their prices; none if the run had no price at all."""
    end = max((int(at[-1]) for at, _ in prices.values() if len(at)), default=0)
    if not end:
        return []
    most_at = max((at for at, _ in prices.values()), key=len)
    prices = total_return(prices, {k: [e for e in own if e.action != "delisting"] for k, own in watch.actions.items()})
    markets = []
    for instrument, calendar, hours in zip(book.instruments, calendars(book), entry_hours(book), strict=True):
        name = instrument.id
        at, price = prices.get(name, _NO_PRICES)
        holdings = watch.holdings[name]
        actions = watch.actions.get(name, ())
        notes = noted.get(name, {})
        markets.append(
            _Market(book, instrument, calendar, hours, at, price, holdings, notes, end, most_at, actions, watch.is_live)
        )
    return markets


class _Consequence(NamedTuple):
    """What a finding did to a run, and what to do about it."""

    text: str
    remedy: Remedy | None = None
    code: str = ""
    """The code that it shares with like findings. If empty, its kind is its code."""


_CALENDAR = Remedy("set {setting}", "instruments.calendar")
_ACTIONS = Remedy(
    "import the corporate actions", for_frames="pass adjusted prices, or bars with the column `Adj Close`"
)
_CHECK = Remedy("check the data")
_CORRECT = Remedy("correct or remove that bar")
_CONSEQUENCES = {
    "split": _Consequence(
        "a position was held while the price jumped as in a split, which counts as a real gain or loss",
        Remedy(
            f"{_ACTIONS.text}; if the prices are adjusted, set {{setting}}",
            "instruments.prices",
            "adjusted",
            for_frames='pass bars with the column `Adj Close`, or adjusted prices and `prices="adjusted"`',
        ),
    ),
    "spike": _Consequence(
        "a position met a bar that lies far from both of its neighbors, as a wrong price does", _CORRECT, "bad_prices"
    ),
    "wick": _Consequence(
        "an order filled in a bar whose open, high or low lies far from all closes, as a wrong price does",
        _CORRECT,
        "bad_prices",
    ),
    "averaged": _Consequence(
        "each open is the average of the open and the close before it, as in Heikin-Ashi candles, so orders filled at"
        " prices that were never traded",
        Remedy("use the real bars, and compute such candles in the strategy"),
        "bad_prices",
    ),
    "dividend": _Consequence(
        "the prices do not fall on the ex-dates, so they seem adjusted, and the dividends would count twice",
        Remedy(
            "set the instrument's `prices` to `adjusted`, or else to `raw`",
            for_frames='pass `prices="adjusted"`, or else `prices="raw"`',
        ),
        "bad_prices",
    ),
    "look_ahead": _Consequence(
        "votes on texts were traded at the close of their bar, although the market may have closed before them, so this"
        " run can look ahead",
        _CALENDAR,
    ),
    "inside_daily_bar": _Consequence(
        "orders inside a daily bar filled at its close, although the market may have closed before them",
        _CALENDAR,
        code="no_calendar",
    ),
    "inside_last_bar": _Consequence(
        "orders inside the last bar of a session filled at its close, although the market may have closed before them",
        _CALENDAR,
        code="no_calendar",
    ),
    "missed_open": _Consequence(
        "a delay made orders miss the open of a daily bar, and fill at its close",
        Remedy("use no latency, or intraday bars"),
    ),
    "offset_bars": _Consequence(
        "the bars close on other days than those of another instrument, which cuts each return in two and makes"
        " volatility and Sharpe ratio wrong",
        Remedy("import bars with the same dates", for_frames="pass bars with the same dates"),
    ),
    "possible_split": _Consequence(
        "the price jumps as in a split, which counted as a real move",
        Remedy(f"if it was a split, {_ACTIONS.text}", for_frames=f"if it was a split, {_ACTIONS.for_frames}"),
    ),
    "unmet_spike": _Consequence(
        "one bar lies far from both of its neighbors; no position met it, but the strategy saw it",
        _CORRECT,
        "faulty_bars",
    ),
    "only_closes": _Consequence(
        "the bars have only a close, so orders filled at the next close instead of the next open",
        Remedy("to fill at the signal's own close, as bt and vectorbt do, set {setting}", "execution.at", "same_close"),
    ),
    "blind_levels": _Consequence(
        "the bars have only a close, so stops and limits saw no price in between", code="only_closes"
    ),
    "unclear_adjustment": _Consequence(
        "the adjusted close does not tell its dividends and splits, so none was booked from it",
        Remedy(_ACTIONS.text, for_frames="pass adjusted prices"),
        code="corporate_actions",
    ),
    "actions_included": _Consequence(
        "corporate actions were left out, because the prices seem to include them already", code="corporate_actions"
    ),
    "dividends_restated": _Consequence(
        "dividends were divided by later splits, for which the prices seem adjusted",
        Remedy("if the list's amounts are adjusted too, remove those splits from it"),
        code="corporate_actions",
    ),
    "split_unchecked": _Consequence(
        "the prices cannot show whether they are adjusted for a split, so they were taken as traded",
        Remedy("if they are adjusted, remove the split and state dividends per share of those prices"),
        code="corporate_actions",
    ),
    "actions_disputed": _Consequence(
        "the imported files disagree on corporate actions; that of the prices counted, or else the first",
        code="corporate_actions",
    ),
    "dividend_doubtful": _Consequence(
        "the price or the adjusted close contradicts its dividend, which was paid as stated unless either shows none",
        Remedy("correct the file", for_frames="correct the bars"),
        code="corporate_actions",
    ),
    "ex_rights": _Consequence(
        "the stated previous close is not the close of the bar before, as after a rights issue or missing rows, and"
        " the difference counted as a gain or a loss",
        Remedy("check those days"),
        code="corporate_actions",
    ),
    "action_unapplied": _Consequence(
        "a corporate action could not be applied", Remedy("alerts.jsonl says why"), code="corporate_actions"
    ),
    "assumed_delisting": _Consequence(
        "the prices end, so it was taken as delisted, at its last price",
        Remedy(
            "if holders got less, import the delisting with its price",
            for_frames="if holders got less, end its bars with that price",
        ),
    ),
    "no_dividends": _Consequence("the prices are as they were traded, and no dividends were paid", _ACTIONS),
    "dropped_prices": _Consequence(
        "prices below zero were dropped, so neither the strategy nor a stop saw them", code="negative_prices"
    ),
    "negative_future": _Consequence(
        "prices were below zero, where positions are valued and closed, but none is opened and no stop follows",
        code="negative_prices",
    ),
    "negative_spot": _Consequence(
        "prices were below zero, at which positions are valued and closed", _CHECK, code="negative_prices"
    ),
    "stuck_exit": _Consequence(
        "an exit was still not filled when the run ended, so the position counts at a price at which it could not be"
        " closed",
        Remedy("see the volume and {setting}", "venue.max_volume_pct"),
    ),
    "prices_ended": _Consequence(
        "the prices end before the run does, without a delisting; a position keeps its last price and its share of the"
        " limits, and a rule that compares instruments goes on seeing that price",
        code="missing_prices",
    ),
    "hole": _Consequence(
        "a position was held through a long time without prices, in which it could not be valued or closed",
        code="missing_prices",
    ),
    "no_exchange_rate": _Consequence(
        "the exchange rate is missing, so entries were refused and amounts kept the last rate",
        Remedy("import its prices", for_frames="add it to `bars`"),
    ),
    "unpriced_members": _Consequence(
        "members of the universe had no prices, so they could not be chosen; if they are the ones that failed, the"
        " result has survivorship bias",
        Remedy("import their prices", for_frames="add them to `bars`"),
        code="missing_prices",
    ),
    "untraded": _Consequence("never traded, although buy and hold has an equal share of the cash in it"),
    "expired_while_closed": _Consequence("entries expired while the market was closed", _CALENDAR, code="no_calendar"),
    "early_close": _Consequence(
        "a position stayed open over an early close",
        Remedy("set a `calendar` and {setting}", "strategy.flat_before_close_min"),
        code="no_calendar",
    ),
    "outside_sessions": _Consequence(
        "prices outside the calendar's sessions reached the rule, but no order, unless their bar lies partly in one",
        Remedy("if the market was open, correct `calendars` or the time zone of the prices"),
    ),
    "not_flat": _Consequence(
        "a position stayed open over a close",
        Remedy("raise {setting} or venue.max_volume_pct", "strategy.flat_before_close_min"),
    ),
    "unknown_close": _Consequence(
        "the market has no calendar, so its day was taken to end at midnight UTC, although its prices pause at another"
        " time",
        _CALENDAR,
    ),
    "utc_days": _Consequence(
        "days and weeks were cut at midnight UTC, inside a session", _CALENDAR, code="no_calendar"
    ),
}
_UNMET = {"split": "possible_split", "jump": "possible_split", "spike": "unmet_spike"}
"""What is said about a fault of the prices that has touched no position."""
_NOTED_AS = {
    "included": "actions_included",
    "restated": "dividends_restated",
    "unchecked": "split_unchecked",
    "disputed": "actions_disputed",
    "doubtful": "dividend_doubtful",
    "ex-rights": "ex_rights",
    "assumed": "assumed_delisting",
}
"""The codes of what an archive notes about corporate actions."""


def _listed(details: Mapping[str, str]) -> str:
    """Name the instruments, the first few with their details. Of a large universe, count the rest."""
    names = [f"{name} ({text})" if text and n < MAX_NAMED else name for n, (name, text) in enumerate(details.items())]
    return ", ".join(names[:MAX_LISTED]) + f" and {len(names) - MAX_LISTED:,} more" * (len(names) > MAX_LISTED)


def _faults(market: _Market) -> Iterator[tuple[str, str]]:
    """Yield the kinds of fault of one instrument, each with a detail."""
    if market.instrument.member:
        yield from _of_membership(market)
    elif len(market.book.instruments) > 1 and not market.holdings.since and (why := _why_untraded(market)):
        yield "untraded", why
    if not len(market.at):
        return
    closes = market.closes
    yield from _of_prices(market)
    yield from _of_long_bars(market, closes=closes)
    if market.is_raw and market.lacks_dividends:
        yield "no_dividends", ""
    if market.calendar:
        yield from _of_calendar(market, market.calendar)
    elif use := _use_of_unknown_close(market):
        yield "unknown_close", use
    elif closes:
        yield from _of_sessions(market)


def _of_currencies(book: Book, prices: Mapping[str, tuple[Ints, Floats]], end: int) -> Iterator[tuple[str, str, str]]:
    """Yield the pairs whose prices pause, begin late or end early."""
    rates = Rates(book)
    start = min(int(at[0]) for at, _ in prices.values() if len(at))
    longest = MAX_RATE_AGE_NS + max(book.features.bar_s * NS_PER_S, book.mark_every_min * NS_PER_MIN)
    for name in (book.instruments[k].id for k in rates.converted_by):
        at = np.concatenate(([start], prices.get(name, _NO_PRICES)[0], [end]))
        if pauses := at[:-1][np.diff(at) > longest].tolist():
            yield "no_exchange_rate", name, f"after {_days(pauses)}"


def _of_membership(market: _Market) -> Iterator[tuple[str, str]]:
    """Yield the times at which a member's prices should have begun, and did not."""
    times = [each * NS_PER_S for each in market.instrument.member_times]
    for joined, left in zip(times[::2], times[1::2], strict=True):
        since = max(joined, int(market.most_at[0]))
        until = min(left, market.end, since + LONGEST_CLOSE_NS + market.step_ns)
        own, others = (((since < at) & (at <= until)).any() for at in (market.at, market.most_at))
        if others and not own:
            yield "unpriced_members", f"from {_days([since + 1])}"


def _why_untraded(market: _Market) -> str:
    """Return what kept the book from an instrument; empty if it may just not have wanted it."""
    if not market.instrument.traded:
        return ""
    if not len(market.at):
        return "the archive has no prices of it"
    if market.holdings.approved_at:
        return "no order was filled; check its volume"
    if market.holdings.refused:
        return f"its entries were refused because {market.holdings.refused.most_common(1)[0][0]}"
    is_coarse = len(market.at) > 1 and np.diff(market.at).min() >= 2 * market.step_ns
    return "its prices are further apart than features.bar_s" if is_coarse else ""


def _of_prices(market: _Market) -> Iterator[tuple[str, str]]:
    """Yield what the imports have noted, and where prices are missing."""
    if unclear := [each for each in market.noted.get("dividends", ()) if market.at[0] < each]:
        yield "unclear_adjustment", _days(unclear)
    if dropped := market.noted.get("negative prices"):
        yield "dropped_prices", _days(dropped)
    yield from _of_closes(market)
    if below := market.at[market.prices < 0].tolist():
        yield "negative_spot" if market.instrument.kind == "spot" else "negative_future", _days(below)
    for name, code in _NOTED_AS.items():
        if times := market.noted.get(name):
            yield code, _days([at + 1 for at in times])
    if times := market.holdings.unapplied_at:
        yield "action_unapplied", _days([at + 1 for at in times])
    is_listed = all(each.action != "delisting" for each in market.actions)
    pauses = np.diff(market.at)
    last = int(market.at[-1])
    holdings = market.holdings
    usual = max(2 * market.step_ns, min(int(pauses.max(initial=0)), LONGEST_CLOSE_NS // 2))
    is_open = holdings.was_held(last + NS_PER_MIN)  # the last bar's fills may come a little after it
    if is_listed and market.end - last > usual and (is_open or not market.instrument.expiry):
        yield "prices_ended", _days([last]) + ", with a position open" * is_open
    if holdings.exit_at and np.count_nonzero(market.at > holdings.exit_at) > 1:
        yield "stuck_exit", f"since {_days([holdings.exit_at])}"
    if held := [each for each in _holes(market) if holdings.was_held(each)]:
        yield "hole", f"after {_days(held)}"


def _of_closes(market: _Market) -> Iterator[tuple[str, str]]:
    """Yield what bars that have only a close did to the orders of a run."""
    if not market.holdings.since or not ("only closes" in market.noted or market.noted.get("some closes")):
        return
    when = "" if "only closes" in market.noted else _days(market.noted["some closes"])
    if market.book.execution.at != "same_close":
        yield "only_closes", when
    if market.holdings.has_levels:
        yield "blind_levels", when


def _holes(market: _Market) -> list[int]:
    """Return the times after which prices pause for long, and not just for the calendar's holidays."""
    longest_ns = LONGEST_CLOSE_NS if market.calendar else LONGEST_HOLIDAY_NS
    is_long = np.diff(market.at) > max(longest_ns, 3 * market.step_ns)
    starts = market.at[:-1][is_long]
    ends = market.at[1:][is_long]
    if market.calendar:
        opens = market.calendar.day_opens
        starts = starts[opens.searchsorted(ends) - opens.searchsorted(starts) > LONG_HOLE_DAYS]
    return [*starts.tolist()]


def _of_long_bars(market: _Market, *, closes: bool) -> Iterator[tuple[str, str]]:
    """Yield orders that reached the venue while a daily bar was forming, and longer bars that are out of step."""
    if not market.has_long_bars:
        return
    if market.bar_ns > NS_PER_DAY:
        shared = market.at[(market.most_at[0] < market.at) & (market.at < market.most_at[-1])]
        is_in_step = np.isin((shared - 1) // NS_PER_DAY, (market.most_at - 1) // NS_PER_DAY)
        if 2 * np.count_nonzero(is_in_step) < len(shared):
            yield "offset_bars", ""
    if market.calendar:
        return
    arrived = np.asarray(market.holdings.approved_at.whole()) + market.book.venue.latency_ms * NS_PER_MS
    arrived = arrived[arrived < market.at[-1]]
    following = market.at.searchsorted(arrived, "right")
    into = arrived - np.maximum(market.at[following] - market.bar_ns, market.at[np.maximum(following - 1, 0)])
    if closes and (ahead := arrived[into > HOUR_NS].tolist()):
        yield "inside_daily_bar", _days(ahead)
    if late := arrived[(into >= NS_PER_MIN) & (into <= HOUR_NS)].tolist():
        yield "missed_open", _days(late)


def _of_price_faults(market: _Market, faults: Sequence[PriceFault]) -> Iterator[tuple[str, str]]:
    """Yield the faults of an instrument's prices. Only those that have touched the run's figures refuse it."""
    found: dict[str, list[PriceFault]] = {}
    for fault in faults:
        kind = fault.kind if _has_met(market.holdings, fault) else _UNMET.get(fault.kind)
        if kind:
            found.setdefault(kind, []).append(fault)
    for kind, own in found.items():
        move = f"{own[0].move:+,.0%} on " if own[0].move else ""
        yield kind, "" if kind == "averaged" else move + _days([each.until for each in own])


def _has_met(holdings: PositionHistory, fault: PriceFault) -> bool:
    """Return whether a position or a fill has met a fault. A bar's fills may be booked a little after its close."""
    match fault.kind:
        case "split" | "dividend":
            was_held_before = holdings.was_held(min(fault.since + NS_PER_MIN, fault.until - 1))
            return was_held_before or (fault.is_inside and holdings.was_held(fault.until + NS_PER_MIN))
        case "spike" | "averaged":
            return holdings.was_held(fault.since) or any(fault.since <= at <= fault.until for at in holdings.turns)
        case "wick" if fault.is_inside:  # a fill inside a bar has the time of its end, and is booked then
            is_booked = fault.until in holdings.since or fault.until in holdings.until
            return holdings.has_levels and is_booked and fault.until in holdings.turns
        case "wick":
            return any(fault.since <= at < fault.until for at in holdings.turns)
        case "jump":
            return False


@lru_cache(1)
def _outside(calendar: Calendar, times: bytes) -> list[int]:
    """Return the times that lie in no session. The instruments of a universe mostly have the same ones."""
    at = np.frombuffer(times, np.int64)
    return [*at[at < calendar.opens[calendar.closes.searchsorted(at - LATE_BAR_S * NS_PER_S)]].tolist()]


def _of_calendar(market: _Market, calendar: Calendar) -> Iterator[tuple[str, str]]:
    """Yield prices that the calendar rules out, and closes at which a day trader was not flat."""
    # A live book has a daily bar from the time of its arrival, which may be the next morning.
    are_arrival_times = market.is_live and market.bar_ns >= NS_PER_DAY
    outside = [] if are_arrival_times else _outside(calendar, market.at.tobytes())
    if outside and market.bar_ns >= NS_PER_DAY:  # Yahoo fills holidays with the last close
        repeated = market.at[1:][np.isclose(market.prices[1:], market.prices[:-1], rtol=1e-9, atol=0)]
        outside = np.setdiff1d(outside, repeated).tolist()
    if outside:
        yield "outside_sessions", _days(outside)
    if market.book.strategy.flat_before_close_min:
        ends = calendar.day_closes[(market.at[0] < calendar.day_closes) & (calendar.day_closes < market.at[-1])]
        if held := [each for each in ends.tolist() if market.holdings.was_held(each + LATE_BAR_S * NS_PER_S)]:
            yield "not_flat", _days(held)


def _use_of_unknown_close(market: _Market) -> str:
    """Return what depends on the end of a market's day, if its prices pause daily although it has no calendar."""
    book = market.book
    ends = _session_ends_used(market)
    has_daily_limits = book.risk.max_orders_per_day or book.breakers.max_daily_loss_pct
    if not (ends or has_daily_limits or _reads_days(book)) or market.has_long_bars or not market.instrument.traded:
        return ""

    # With one sample a day, a pause cannot be seen. A market that closes over the weekend then counts as having one.
    is_coarse = market.step_ns >= NS_PER_DAY
    pauses = _daily_pauses(market.at, market.step_ns)
    if "close" in ends and (market.closes if is_coarse else len(pauses)):
        return "the book trades by its close"

    # If midnight falls into the pause, the first price after it is the open, and each day has one whole session.
    next_midnights = -(-pauses[:, 0] // NS_PER_DAY) * NS_PER_DAY
    if is_coarse or 2 * np.count_nonzero(next_midnights > pauses[:, 1]) <= len(pauses):
        return ""
    if ends:
        return "the book trades at its open"
    return "the rule reads days or weeks" if _reads_days(book) else "the book has daily limits"


def _daily_pauses(at: Ints, step_ns: int) -> Ints:
    """Return the start and the end of the pauses that prices make at the same time of day; none if they make none."""
    before = np.flatnonzero(np.diff(at) > step_ns)
    starts = -(-at[before] // step_ns) * step_ns
    ends = (at[before + 1] - 1) // step_ns * step_ns
    pauses: Ints = np.column_stack((starts, ends))[starts < ends]
    if not len(pauses):
        return pauses

    # Only the longest pause of a day counts, because a thin market has many short ones.
    longest_first = pauses[np.argsort(pauses[:, 0] - pauses[:, 1], kind="stable")]
    _, firsts = np.unique((longest_first[:, 0] - 1) // NS_PER_DAY, return_index=True)
    pauses = longest_first[firsts]
    times_of_day, counts = np.unique(pauses[:, 0] % NS_PER_DAY, return_counts=True)
    usual = times_of_day[counts.argmax()]

    # The data may end with a session too. Summer time moves the pause on up to half of the days, and a future's Sunday
    # evening has none, so a third of the days is enough. Weekends alone come to a fifth.
    count = counts.max() + ((-(-at[-1] // step_ns) * step_ns) % NS_PER_DAY == usual)
    is_daily = count > 1 and 3 * count >= len(np.unique((at - 1) // NS_PER_DAY))
    daily: Ints = pauses[is_daily & (pauses[:, 0] % NS_PER_DAY == usual)]
    return daily


def _session_ends_used(market: _Market) -> set[str]:
    """Return which of "open" and "close" the book names, or an order in this market has waited for."""
    return session_ends_named(market.book) | market.holdings.auctions


def _reads_days(book: Book) -> bool:
    return book.strategy.code is not None and bool(_DAYS_OR_WEEKS.search(book.strategy.code.source))


def _of_sessions(market: _Market) -> Iterator[tuple[str, str]]:
    """Yield where the book ignored that the market closes, or when."""
    at = market.at
    hours = market.hours
    expired = np.array([each for each in market.holdings.expired_at if at[0] < each < at[-1]], np.int64)
    following = at.searchsorted(expired)
    if closed := expired[at[following] - at[following - 1] > 1.5 * market.step_ns].tolist():
        yield "expired_while_closed", _days(closed)
    if market.has_long_bars:
        return
    if hours is None and (after := _in_last_bars(market)):
        yield "inside_last_bar", _days(after)
    early = hours.day_closes[hours.day_closes - hours.day_opens < hours.usual_day].tolist() if hours else []
    if held := [each for each in early if each < market.end and market.holdings.was_held(each)]:
        yield "early_close", _days(held)
    if market.bar_ns >= NS_PER_DAY or _reads_days(market.book) or _session_ends_used(market):
        days = np.unique((at - 1) // NS_PER_DAY)[:7].tolist()
        if any(hours.is_open(day * NS_PER_DAY) if hours else weekday_of(day) == SUNDAY for day in days):
            yield "utc_days", ""


def _in_last_bars(market: _Market) -> list[int]:
    """Return the orders that came late in a session's last bar, if bars are so long that it may outlast the session."""
    if market.bar_ns < HOUR_NS:
        return []
    ends = market.at[np.append(np.diff(market.at) > 1.5 * market.bar_ns, True)]
    sent = np.array([each for each in market.holdings.approved_at if each < ends[-1]], np.int64)
    return [int(each) for each in sent[ends[ends.searchsorted(sent, "right")] - sent < 0.75 * market.bar_ns]]


def _days(times: list[int]) -> str:
    """Return the day of the first time, and the number of others. Midnight belongs to the day that it ends."""
    return formats.day(times[0] - 1) + f" and {len(times) - 1:,} more" * (len(times) > 1)
