"""Backtests one book after another on the same data, which is read once.

Books share the answers to their questions, and each loads its strategy anew. An outcome of the full engine equals that
of `quorum replay` with the same book.
"""

from __future__ import annotations

import threading
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache, lru_cache, partial
from itertools import accumulate, product
from typing import Any

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents.consensus.prompt import instruction_of
from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.ledger.position import OpenTrade
from quorum.market.frame import Floats, Ints
from quorum.replay.backtest import Backtest, Data, check_bars
from quorum.replay.cassette.find_questions import ArchiveSpan, asked_outside, check_answered, record_span
from quorum.replay.cassette.gateway import parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.cassette.sweep_verdicts import SharedAnswers
from quorum.replay.settings import Progress, Reached, Sources
from quorum.replay.warm_up import Past
from quorum.reports.measures.caveat import marked
from quorum.reports.measures.caveats.voters import of_fallback, of_trained, of_web_search
from quorum.reports.measures.curves import buy_and_hold, total_return
from quorum.reports.measures.equity_marks import Marking, curve_of
from quorum.reports.measures.large_fills import of_volume
from quorum.reports.measures.metrics import CURVE_METRICS, measure
from quorum.reports.measures.own_time import OwnTime
from quorum.reports.measures.pessimistic import pessimistic_return_pct
from quorum.reports.measures.price_samples import PriceSampler
from quorum.reports.measures.surprises import of_columns, of_percents, of_settings
from quorum.reports.measures.sweep_outcomes import Setting, SettingsWatch, SweepOutcome
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.reports.measures.unmodeled import has_clear_jump, unmodeled
from quorum.reports.measures.venue_actions import unfunded
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.screen import Screen
from quorum.runs.rundir import Prices
from quorum.runs.trial_log import trial_of
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.parse import Scalar, parse_book, with_values
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import NOTHING
from quorum.strategies.columns.labels import ColumnsError
from quorum.strategies.host.errors import StrategyAnswerError, described, own_traceback

MAX_SETTINGS = 100_000
REMEMBERED_STARTS = 64
"""Settings with the same warm-up share their days and their buy and hold."""
MEASURING = ("mark_every_min", "periods_per_year")
"""Settings that give the same trades other metrics."""
Build = Callable[[dict[str, Any]], Book]
"""Builds a book from its settings. If they name files, it must load and check them."""


def check_comparable(varied: Iterable[str]) -> None:
    """Raise BookError if a sweep would vary a setting that changes how runs are measured. `varied` has their paths."""
    for path in varied:
        if path in MEASURING:
            raise BookError(f"{path} cannot be varied, because it changes how runs are measured; set it in the book")


def settings_of(varied: Mapping[str, Sequence[Scalar]]) -> list[Setting]:
    """Return all combinations of values; the last path varies fastest.

    Raises BookError if there are too many, or if their runs could not be compared.
    """
    check_comparable(varied)
    count = int(np.prod([len(values) for values in varied.values()], dtype=np.int64))
    if count > MAX_SETTINGS:
        raise BookError(f"{count:,} combinations exceed the limit of {MAX_SETTINGS:,}; use fewer values")
    return [dict(zip(varied, values, strict=True)) for values in product(*varied.values())]


def book_with(data: dict[str, Any], setting: Setting, build: Build = parse_book) -> Book:
    """Build a book from its parsed file, `data`, with one combination of a sweep's values applied.

    Raises BookError, which names the combination.
    """
    changed = with_values(data, setting)
    with with_setting_named(setting):
        return build(changed)


@contextmanager
def with_setting_named(setting: Setting) -> Iterator[None]:
    """Add a combination of values to the message of a BookError."""
    try:
        yield
    except BookError as error:
        values = ", ".join(f"{place} {value}" for place, value in setting.items())
        raise BookError(f"{error} (with {values})") from None


def asks(book: Book) -> bool:
    """Return whether a book has models that must be asked before its replay."""
    return book.on_unrecorded == "ask" and bool(asked_outside(book))


def asking_books(books: Sequence[Book]) -> list[Book]:
    """Return one book for each set of questions that a sweep may put to outside models."""
    asking = (book for book in books if book.on_unrecorded == "ask" and parameters_of(book))
    return list({question_settings(book): book for book in asking}.values())


def ask_models(
    books: Sequence[Book],
    sources: Sources,
    on_progress: Callable[[Progress], None],
    on_asked: Callable[[Reached], None],
    stopping: threading.Event,
) -> list[str]:
    """Ask the models all questions of a sweep that have no recorded answer, and save the answers in the cassette.

    Return caveats: what the models cost, and whether the combinations were asked different questions. Combinations that
    lead to the same questions ask them once, and `per_run_usd` caps all of them together. Raises the errors of
    `record_span`, and QuorumError if a question stays unanswered, because runs that miss some answers cannot be
    compared.
    """
    from quorum.replay.cassette.ask_models import recorded_run  # noqa: PLC0415 - imports model clients

    distinct = asking_books(books)
    if sources.cassette is None or not distinct:
        return []
    recorded = RecordedVerdicts.load(sources.verdicts) if sources.verdicts else RecordedVerdicts()
    span = ArchiveSpan(sources.archive, sources.start_ns, sources.end_ns)
    run = recorded_run(distinct[0], *span[:3])
    usd = NOTHING
    for book in distinct:
        ends = book is distinct[-1]
        left_usd = sources.confirmed_usd and max(sources.confirmed_usd - usd, NOTHING)
        asked = record_span(
            book,
            span,
            sources.cassette,
            recorded,
            on_progress,
            on_asked,
            stopping,
            run=run,
            ends=ends,
            confirmed_usd=left_usd,
        )
        check_answered(book, asked)
        usd += sum(asked.cost_usd.values())
    paid = f"Models cost ${usd:,.4f} in this sweep; returns are before these costs."
    varied = (
        f"The settings may change the questions in {len(distinct):,} ways, so rows can differ by their answers alone."
    )
    return [paid] * bool(usd) + [varied] * (len(distinct) > 1)


class SharedData:
    """Data shared by the runs of one process: market data, texts and answers."""

    def __init__(self, sources: Sources, book: Book, warm_from_ns: int = 0) -> None:
        """Read the archive for the instruments of `book`. Indicators may warm up on data since `warm_from_ns`."""
        source = open_archive(sources.archive, book, sources.start_ns, sources.end_ns)
        self.frames = list(source.frames())
        past = Past(sources.archive, book, sources.start_ns, warm_from_ns, leads_in=sources.leads_in)
        self.data = Data(self.frames, list(archived_inputs(source)), past, sources.passages)
        self.answers = SharedAnswers(sources.verdicts, sources.cassette)
        self._check_bars = cache(partial(check_bars, sources.archive, self.frames))
        self._noted = source.unmodeled
        self._has_texts = any(isinstance(each, NewsPublished | TweetPosted) for each in self.data.inputs)
        self._sampled: dict[tuple[int, ...], tuple[Prices, TradingDays]] = {}
        self._screen = Screen(self.data)
        self._screened_days: tuple[object, _Days] | None = None
        self._has_clear_jump = False

    def outcome(self, book: Book, setting: Setting, log: SweepLog | None = None) -> SweepOutcome:
        """Backtest a book with the full engine, and return its results, labeled with the varied values in `setting`.

        Pass a `log` of your own to collect more from the run's events.
        """
        with gc_paused():  # what the run no longer needs is freed before a collection would visit it
            return self._outcome(book, setting, log or SweepLog())

    def _outcome(self, book: Book, setting: Setting, log: SweepLog) -> SweepOutcome:
        try:
            self._check_bars(book.features.bar_s)
            run = Backtest(book, self.data, self.answers.for_run(book), sink=log)
            run.complete()
        except QuorumError as error:
            return SweepOutcome(setting=setting, failure=str(error))
        except Exception as error:
            if not own_traceback(error):
                raise
            return SweepOutcome(setting=setting, failure=" ".join([*getattr(error, "__notes__", ()), described(error)]))

        prices, trading_days = self._prices(book)
        watch = log.watch
        times, equity, *_ = log.marking.marks(book, log.first_clock, prices, watch.actions)
        own = OwnTime.of(book, prices, run.first_signal_at(), watch.first_order_at)
        start, end = own.times(times)[[0, -1]].tolist()
        days = _Days(book, trading_days, times, total_return(prices, watch.actions))
        changes = [event for event in log.accounts if type(event) is PositionChanged]
        closed_at, ends_open = log.round_trips()
        caveats = (
            *of_percents(book, watch.surprises),
            *of_columns(run.doubted_columns()),
            *unmodeled(book, watch, prices, self._noted, has_texts=self._has_texts),
            *unfunded(book, watch, end),
            *of_volume(watch, run.exchange.lacking_data),
            *watch.surprises.caveats(book),
            *of_trained(book, start),
            *of_fallback(book),
            *of_web_search(book),
        )
        return replace(
            days.outcome(book, own, equity, log.counts[OrderFilled], watch.halts.stopped_at(start, end)),
            setting=setting,
            orders=log.counts[OrderRequested],
            breakers=log.counts[BreakerTripped],
            fees=float(changes[-1].total_fees) if changes else 0.0,
            trades=len(closed_at),
            ends_open=ends_open,
            pessimistic_return_pct=pessimistic_return_pct(book, float(equity[-1]), run.exchange.doubt),
            stopped=watch.halts.stop(start, end),
            unused=log.settings.unused(book),
            caveats=tuple(marked(book, caveats)),
            warmed=run.warmed,
        )

    @gc_paused()
    def screened(self, book: Book) -> SweepOutcome:
        """Return the unproved outcome of a book that `check_allowed` accepts. Raises NeedsEngineError."""
        try:
            self._check_bars(book.features.bar_s)
            traded = self._screen.trade(book)
        except Exception as error:
            if not (isinstance(error, QuorumError | StrategyAnswerError | ColumnsError) or own_traceback(error)):
                raise
            raise NeedsEngineError("the run has failed") from error  # the engine says where and why

        # These are the same for all settings, unless they vary the fees or the instruments.
        market = self._screen.market_of(book)
        key = market, book.cash, book.venue, book.instruments
        if self._screened_days is None or self._screened_days[0] != key:
            prices, trading_days = self._prices(book)
            self._screened_days = key, _Days(book, trading_days, market.marks, total_return(prices, market.applied))
            self._has_clear_jump = has_clear_jump(book, prices, market.applied, self._noted)

        # Only the engine refuses a run.
        if self._has_clear_jump and "split" not in book.replay.allow:
            raise NeedsEngineError("a price jumps as in a split")
        if any(of_settings(book)) and "units" not in book.replay.allow:
            raise NeedsEngineError("a setting seems to be in the wrong unit")

        own = OwnTime.of(book, self._prices(book)[0], traded.first_signal_at)
        stopped, stopped_at = traded.stop(*own.times(market.marks)[[0, -1]].tolist())
        return replace(
            self._screened_days[1].outcome(book, own, traded.equity, traded.fills, stopped_at),
            orders=traded.orders,
            fees=traded.fees,
            trades=traded.trades,
            ends_open=traded.ends_open,
            stopped=stopped,
            is_proved=False,
        )

    def _prices(self, book: Book) -> tuple[Prices, TradingDays]:
        """Return the prices at a book's marks, and their days."""
        key = book.mark_every_min, book.features.bar_s, book.periods_per_year, *(x.traded for x in book.instruments)
        if key not in self._sampled:
            sampler = PriceSampler(book)
            for frame, rows in zip(self.frames, accumulate(map(len, self.frames)), strict=True):
                sampler.process(frame, rows)
            prices = sampler.prices()
            self._sampled[key] = prices, TradingDays.of(book, prices)
        return self._sampled[key]


class _Days:
    """What does not depend on a book's trades: its days, and what holding its instruments or cash earns on them."""

    def __init__(self, book: Book, days: TradingDays, times: Ints, prices: Prices) -> None:
        """`times` are those of the equity curve, and `prices` include dividends."""
        self._days = days
        self._times = times
        held = buy_and_hold(times, prices, book)
        market = tuple(days.returns(times, held).tolist())

        @lru_cache(REMEMBERED_STARTS)
        def within(own: OwnTime) -> tuple[TradingDays, Ints, Floats, tuple[float, ...]]:
            if own == OwnTime():
                return days, times, held, market
            own_prices = own.prices(book, prices)
            own_times = own.times(times)
            own_days = TradingDays.of(book, own_prices)
            own_held = buy_and_hold(own_times, own_prices, book)
            before = market[: len(days.counted) - len(own_days.counted)]
            return own_days, own_times, own_held, (*before, *own_days.returns(own_times, own_held).tolist())

        self._within = within
        """Returns the days, marks and buy and hold of a strategy's own time, and the market's return on every day."""
        utc_days = (days.closes[days.first :] - 1) // NS_PER_DAY
        cash = days.cash_returns(times, book)
        self._blank = SweepOutcome(
            setting={},
            days=tuple(days.counted.tolist()),
            utc_days=() if np.array_equal(utc_days, days.counted) else tuple(utc_days.tolist()),
            cash=tuple(cash.tolist()) if cash.any() else (),
        )

    def outcome(self, book: Book, own: OwnTime, equity: Floats, fills: int, stopped_at: int | None) -> SweepOutcome:
        """Return an outcome with all that follows from an equity curve."""
        days, times, held, market = self._within(own)
        own_equity = own.values(self._times, equity)
        end_equity = float(own_equity[-1])
        return replace(
            self._blank,
            fills=fills,
            end_equity=end_equity,
            metrics=measure(CURVE_METRICS, curve_of(book, days, times, own_equity, held, stopped_at)),
            market=market,
            idle_days=len(self._days.counted) - len(days.counted),
            returns=array("d", self._days.returns(self._times, equity).tobytes()),
            trial=trial_of(book, int(times[0]), int(times[-1]), fills, end_equity),
        )


class SweepLog:
    """A log that keeps equity marks, tracks when trading stops, and counts other events."""

    def __init__(self) -> None:
        """Create an empty log."""
        self.accounts: list[EquityMarked | PositionChanged] = []
        """Equity marks and changes of positions, in order."""
        self.counts = Counter[type[Event]]()
        self.first_clock = 0
        self.marking = Marking()
        self.watch = TradingWatch()
        self.settings = SettingsWatch()

    def journal(self, event: Event) -> None:
        """Count an input event of the backtest. Clock events are not counted; only the time of the first is kept."""
        if type(event) is not ClockTicked:
            self._count(event)
        elif not self.first_clock:
            self.first_clock = event.observed_at

    def derived(self, event: Event) -> None:
        """Keep equity marks and positions, and count all derived events but the marks."""
        if type(event) is EquityMarked or type(event) is PositionChanged:
            self.accounts.append(event)
        if type(event) is EquityMarked:
            self.marking.on_equity_marked(event)
        elif type(event) is PositionChanged:
            self.marking.on_position_changed(event)
        if type(event) is not EquityMarked:
            self._count(event)

    def round_trips(self) -> tuple[list[int], bool]:
        """Return when each round trip ended, in ns, and whether one is still open."""
        trips: dict[str, OpenTrade] = defaultdict(OpenTrade)
        changes = (event for event in self.accounts if type(event) is PositionChanged)
        closed_at = [each.observed_at for each in changes if trips[each.instrument].book(each) is not None]
        return closed_at, any(trip.side for trip in trips.values())

    def _count(self, event: Event) -> None:
        self.counts[type(event)] += 1
        self.watch.apply(event)
        self.settings.apply(event)


def archive_settings(book: Book) -> tuple[object, ...]:
    """Return the settings that determine which events are read from the archive."""
    listed = tuple((each.id, each.kind, each.calendar) for each in book.instruments)
    return listed, msgspec.json.encode(book.calendars), book.text.keys


def question_settings(book: Book) -> bytes:
    """Return the settings that determine which questions are asked. Limits and stops usually do not."""
    if book.questions_depend_on_trades or book.questions_follow_rule:
        return encode(book)
    costs = [getattr(book.venue, name) for name in (*Fees.__struct_fields__, "fees")], book.instruments
    shown = {"horizon": book.strategy.bias_ttl_min, "costs": costs, "rule": book.strategy.rule}
    weighted = book.votes_on_weights and book.instruments
    terms = (
        instruction_of(book),
        book.documents,
        weighted,
        book.execution.at == "same_close",
        [(each.name, each.traded, each.member) for each in book.instruments],
        {name: value for name, value in shown.items() if book.shows(name)},
    )
    return msgspec.json.encode((book.name, book.features, book.text, book.analysts, book.models, book.consensus, terms))
