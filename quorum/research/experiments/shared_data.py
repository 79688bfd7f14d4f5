"""Backtests one book after another on the same data, which is read once.

Books share the answers to their questions, and each loads its strategy anew. An outcome of the full engine equals that
of `quorum replay` with the same book.
"""

from array import array
from collections.abc import Callable
from functools import cache, lru_cache, partial
from itertools import accumulate
from typing import NamedTuple

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.archive.reader.archive import archived_inputs
from quorum.archive.reader.series import may_read_series
from quorum.market.frame import Floats, Ints
from quorum.replay.backtest import Backtest, Data, check_bars
from quorum.replay.cassette.sweep_verdicts import SharedAnswers
from quorum.replay.settings import Sources
from quorum.reports.measures.caveats.voters import of_fallback, of_trained, of_web_search
from quorum.reports.measures.closes import Closes
from quorum.reports.measures.curves import Valued
from quorum.reports.measures.holdings import Actions
from quorum.reports.measures.large_fills import of_volume
from quorum.reports.measures.metrics import ACTIVITY_METRICS, CURVE_METRICS, measure
from quorum.reports.measures.own_time import OwnTime
from quorum.reports.measures.period import Period
from quorum.reports.measures.pessimistic import EquityEnds, pessimistic_return_pct
from quorum.reports.measures.price_samples import PriceSampler
from quorum.reports.measures.price_watch import PriceWatch
from quorum.reports.measures.small_settings import of_settings
from quorum.reports.measures.surprises import of_columns, of_percents
from quorum.reports.measures.sweep_outcomes import Setting, SweepOutcome
from quorum.reports.measures.swings import swings_between, whole_swing
from quorum.reports.measures.trades import Activity
from quorum.reports.measures.unmodeled import Faults, may_refuse, unmodeled
from quorum.reports.measures.venue_actions import unfunded
from quorum.research.experiments.sweep_log import SweepLog
from quorum.research.experiments.trade_log import trades_of
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.research.screening.screen import Screen
from quorum.runs.caveat import marked, unconfirmed
from quorum.runs.trial_log import trial_of
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.strategies.columns.labels import ColumnsError
from quorum.strategies.host.errors import StrategyAnswerError, described, own_traceback

REMEMBERED_STARTS = 64
"""Settings with the same warm-up share their days and their buy and hold."""


class SharedData:
    """Data shared by the runs of one process: market data, texts and answers."""

    def __init__(self, sources: Sources, book: Book, warm_from_ns: int = 0) -> None:
        """Read the archive for the instruments of `book`. Indicators may warm up on data since `warm_from_ns`."""
        source = sources.opened(book)
        self.frames = list(source.frames())
        past = sources.past(book, warm_from_ns)
        self.data = Data(self.frames, list(archived_inputs(source)), past, sources.passages)
        self.answers = SharedAnswers(sources.verdicts, sources.cassette)
        self._check_bars = cache(partial(check_bars, sources.archive, self.frames))
        self._noted = source.unmodeled
        self._faults: dict[int, Faults] = {}
        self._has_texts = any(isinstance(each, NewsPublished | TweetPosted) for each in self.data.inputs)
        self._sampled: dict[tuple[int, ...], Closes] = {}
        self._newest_days: tuple[object, _Days] | None = None
        self._screen = Screen(self.data, sources.zone)
        self._zone = sources.zone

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

        closes = self._closes(book)
        prices = closes.sampled
        watch = log.watch
        marks = log.marking.marks(book, log.first_clock, prices, watch.actions)
        own = OwnTime.of(book, closes, run.first_signal_at(), watch.first_order_at)
        start, end = own.times(marks.times)[[0, -1]].tolist()
        by_bar = Valued(closes.times, log.marking.equity_by_bar(book, closes, marks, watch.actions))
        equity = _Equity(marks.equity, by_bar, log.marking.equity_at(book, own.start, prices, watch.actions))
        days = self._days(book, marks.times, watch.actions)
        changes = [event for event in log.accounts if type(event) is PositionChanged]
        trading, exposure = trades_of(book, changes, log.causes)
        orders = log.counts[OrderRequested]
        stopped_at = watch.halts.stopped_at(start, end)

        def activity(period: Period, by_bar: Valued, traded_to: int) -> Activity:
            mean_exposure = exposure.mean(by_bar.until(stopped_at), closes, period.prices)
            return trading.activity(by_bar.values[by_bar.times <= traded_to], mean_exposure, orders, start, traded_to)

        check = run.look_ahead(self._zone)
        caveats = (
            *(check.caveats(book) if check else ()),
            *of_percents(book, watch.surprises),
            *of_columns(run.doubted_columns()),
            *unmodeled(book, watch, prices, self._noted, self._price_faults(book), has_texts=self._has_texts),
            *unfunded(book, watch, end),
            *of_volume(book, watch, run.exchange.lacking_data),
            *watch.surprises.caveats(book, prices),
            *of_trained(book, start),
            *of_fallback(book),
            *of_web_search(book),
        )
        return replace(
            days.outcome(book, own, equity, log.counts[OrderFilled], stopped_at, activity),
            setting=setting,
            breakers=log.counts[BreakerTripped],
            ends_open=bool(trading.open()),
            pessimistic_return_pct=pessimistic_return_pct(
                EquityEnds(equity.start, marks.equity.item(-1)), run.exchange.doubt
            ),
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

        market = self._screen.market_of(book)
        closes = self._closes(book)
        days = self._days(book, market.marks, market.applied)

        # Only the engine refuses a run.
        if may_refuse(book, self._price_faults(book), traded.fills_at):
            raise NeedsEngineError("some prices look wrong")
        if unconfirmed(book, of_settings(book, closes.sampled)):
            raise NeedsEngineError("a setting seems to be in the wrong unit")

        own = OwnTime.of(book, closes, traded.first_signal_at)
        equity = _Equity(traded.equity, Valued(market.times, traded.equity_by_bar), float(book.cash))
        stopped, stopped_at = traded.stop(*own.times(market.marks)[[0, -1]].tolist())

        def activity(_: Period, by_bar: Valued, traded_to: int) -> Activity:
            counts = traded.orders, traded.fills, traded.fees
            totals = traded.bookings.activity(by_bar.until(stopped_at), traded.exposure_by_bar, *counts)
            return totals._replace(equity=by_bar.values[by_bar.times <= traded_to].data)

        return replace(
            days.outcome(book, own, equity, traded.fills, stopped_at, activity),
            ends_open=traded.ends_open,
            stopped=stopped,
            is_proved=False,
        )

    def _price_faults(self, book: Book) -> Faults:
        """Return what the check of prices finds, as it would in a single run."""
        key = book.mark_every_min  # at which ticks are sampled
        if key not in self._faults:
            actions = (each for each in self.data.inputs if isinstance(each, CorporateActionTaken))
            watch = PriceWatch(book, actions, self._noted)
            for frame, rows in zip(self.frames, accumulate(map(len, self.frames)), strict=True):
                watch.process(frame, rows)
            self._faults[key] = watch.finish(self._closes(book).sampled)
        return self._faults[key]

    def _days(self, book: Book, marks: Ints, actions: Actions) -> _Days:
        """Return a run's days. They are the same for all settings, unless those vary the fees or the instruments."""
        closes = self._closes(book)
        factors = {name: [(x.observed_at, x.factor) for x in applied] for name, applied in actions.items()}
        key = closes, marks.tobytes(), factors, book.cash, book.venue, book.instruments
        if self._newest_days is None or self._newest_days[0] != key:
            self._newest_days = key, _Days(book, closes, marks, actions)
        return self._newest_days[1]

    def _closes(self, book: Book) -> Closes:
        """Return the prices at a book's marks, and the closes between them."""
        key = book.mark_every_min, book.features.bar_s, book.periods_per_year, *(x.traded for x in book.instruments)
        if key not in self._sampled:
            sampler = PriceSampler(book)
            for frame, rows in zip(self.frames, accumulate(map(len, self.frames)), strict=True):
                sampler.process(frame, rows)
            self._sampled[key] = sampler.closes()
        return self._sampled[key]


class _Equity(NamedTuple):
    """A book's equity over a whole run, and at the start of its strategy's own time."""

    at_marks: Floats
    by_bar: Valued
    start: float


class _Days:
    """What does not depend on a book's trades: its days, and what holding its instruments or cash earns on them."""

    def __init__(self, book: Book, closes: Closes, times: Ints, actions: Actions) -> None:
        """`times` are those of the equity curve."""
        whole = Period(book, closes, OwnTime(), times, actions)
        days = self._days = whole.days
        self._times = times
        held = whole.held(float(book.cash))
        market = tuple(days.returns(times, held).tolist())

        @lru_cache(REMEMBERED_STARTS)
        def within(own: OwnTime) -> tuple[Period, Floats, tuple[float, ...]]:
            if own == OwnTime():
                return whole, held, market
            period = Period(book, closes, own, times, actions)
            own_held = period.held(float(book.cash))
            before = market[: len(days.counted) - len(period.days.counted)]
            return period, own_held, (*before, *period.days.returns(period.marks, own_held).tolist())

        self._within = within
        """Returns a strategy's own time with its buy and hold, and the market's return on every day."""
        held_by_bar = whole.held_by_bar(held)
        utc_days = (days.closes[days.first :] - 1) // NS_PER_DAY
        cash = days.cash_returns(times, book)
        self._blank = SweepOutcome(
            setting={},
            days=tuple(days.counted.tolist()),
            utc_days=() if np.array_equal(utc_days, days.counted) else tuple(utc_days.tolist()),
            market_swings=swings_between(held_by_bar.values, days.bounds(held_by_bar.times)),
            cash=tuple(cash.tolist()) if cash.any() else (),
        )

    def outcome(
        self,
        book: Book,
        own: OwnTime,
        equity: _Equity,
        fills: int,
        stopped_at: int | None,
        activity_of: Callable[[Period, Valued, int], Activity],
    ) -> SweepOutcome:
        """Return an outcome with all measures of a run.

        `activity_of` gets the run's period, its equity at each close, and the time at which its trading ended.
        """
        period, held, market = self._within(own)
        own_equity = equity.at_marks[own.rows(self._times)]
        own_equity[0] = equity.start
        by_bar = period.by_bar(*equity.by_bar, own_equity)
        curve = period.curve(own_equity, by_bar, held, stopped_at)
        end_equity = float(own_equity[-1])
        activity = activity_of(period, by_bar, curve.times.item(-1))
        return replace(
            self._blank,
            orders=activity.orders,
            fills=fills,
            trades=len(activity.nets),
            fees=activity.fees,
            activity=_storable(activity),
            end_equity=end_equity,
            metrics=measure(CURVE_METRICS, curve) | measure(ACTIVITY_METRICS, activity),
            market=market,
            idle_days=len(self._days.counted) - len(period.days.counted),
            swings=whole_swing(curve, by_bar.values),
            returns=array("d", self._days.returns(self._times, equity.at_marks).tobytes()),
            trial=trial_of(book, period.marks.item(0), period.marks.item(-1), fills, end_equity),
        )


def _storable(activity: Activity) -> Activity:
    """Return trading totals that can be pickled. Of the equity, only the mean is needed."""
    return activity._replace(
        nets=array("d", np.asarray(activity.nets).tobytes()),
        holding_ns=array("q", np.asarray(activity.holding_ns).tobytes()),
        equity=(float(np.mean(activity.equity)),),
    )


def what_is_read(book: Book) -> tuple[object, ...]:
    """Return a key that is equal for books which read the same rows of an archive. Commands go by the book's name."""
    return archive_settings(book), book.name, book.mark_every_min, may_read_series(book)


def archive_settings(book: Book) -> tuple[object, ...]:
    """Return the settings that determine which events are read from the archive."""
    listed = tuple((each.id, each.kind, each.calendar, each.prices) for each in book.instruments)
    return listed, msgspec.json.encode(book.calendars), book.text.keys
