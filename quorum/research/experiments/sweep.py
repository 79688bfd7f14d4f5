"""Runs one book over one archive with many settings. Shared work is done once.

Each worker process decodes the archive once. Settings share the answers to their questions, and each loads its strategy
anew. Each outcome equals that of `quorum replay` with the same book. If numba is installed, plain books take
`sweep_shortcut.py`, and the core then repeats the best of them.
"""

from __future__ import annotations

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence
from contextlib import closing
from functools import cache, cached_property, partial
from importlib.util import find_spec
from itertools import accumulate, product
from typing import TYPE_CHECKING, Any

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.agents.common.calendar import calendars
from quorum.agents.common.frame import Floats, Ints
from quorum.agents.common.position import OpenTrade
from quorum.agents.consensus.prompt import instruction_of
from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.archive.reader.series import may_read_series
from quorum.replay.backtest import Backtest, Data, check_bars
from quorum.replay.cassette.gateway import parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.cassette.sweep_verdicts import SharedAnswers
from quorum.replay.process_pool import DIED, Result, Task, run_in_order
from quorum.replay.settings import Progress, Reached, Sources
from quorum.replay.warm_up import Past
from quorum.reports.measures.caveats import of_columns, of_fallback, of_web_search
from quorum.reports.measures.curves import buy_and_hold, total_return
from quorum.reports.measures.equity_marks import Priced, curve_of, marked_equity
from quorum.reports.measures.metrics import CURVE_METRICS, measure
from quorum.reports.measures.pessimistic import pessimistic_return_pct
from quorum.reports.measures.price_samples import PriceSampler, price_times
from quorum.reports.measures.sweep_outcomes import Outcome, Setting, SettingsWatch, ranked
from quorum.reports.measures.trading_days import TradingDays
from quorum.reports.measures.trading_watch import TradingWatch
from quorum.reports.measures.unmodeled import unmodeled
from quorum.research.experiments.plain_books import is_plain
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
from quorum.schemas.events.verdicts import NOTHING
from quorum.storage.rundir import Prices
from quorum.storage.trial_log import trial_of
from quorum.strategies.host.errors import described, own_traceback

if TYPE_CHECKING:
    from quorum.research.experiments.sweep_shortcut import Shortcut

MAX_SETTINGS = 100_000
CHECKED = 3
"""Number of the shortcut's best outcomes that the core repeats."""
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
    try:
        return build(changed)
    except BookError as error:
        values = ", ".join(f"{place} {value}" for place, value in setting.items())
        raise BookError(f"{error} (with {values})") from None


def sweep(
    data: dict[str, Any], settings: Sequence[Setting], sources: Sources, workers: int, build: Build = parse_book
) -> Generator[Outcome, None, None]:
    """Backtest each combination of values in `settings` on `workers` processes, and yield the results in that order.

    `data` is the parsed file of the book. All books are built and the archive is opened before the first run, so
    BookError and ArchiveError are raised early. Closing the generator cancels the remaining runs. At the end, the best
    results of the compiled fast path are repeated with the full engine, and QuorumError is raised if they differ.
    """
    yield from sweep_books([book_with(data, setting, build) for setting in settings], settings, sources, workers)


def sweep_books(
    books: Sequence[Book], settings: Sequence[Setting], sources: Sources, workers: int
) -> Generator[Outcome, None, None]:
    """Do what `sweep` does, given the book of each setting."""
    if any("archive" in setting for setting in settings):
        raise BookError("a sweep cannot vary the archive, because all runs share the same market data")
    if any(archive_settings(book) != archive_settings(books[0]) for book in books):
        raise BookError("a sweep cannot vary instrument ids or text keys, because all runs share the same market data")
    tasks = list(zip(map(encode, books), settings, strict=True))
    work, unchecked = partial(_outcome, may_cut=len(tasks) > CHECKED), list[Outcome]()
    with closing(replay_each(work, tasks, sources, max(books, key=may_read_series), workers)) as results:
        for setting, result in zip(settings, results, strict=True):
            outcome, is_cut = result or (Outcome(setting=setting, failure=DIED), False)
            if is_cut:
                unchecked = ranked([*unchecked, outcome])[:CHECKED]
            yield outcome
    if unchecked:
        shared = SharedData(sources, books[0])
        for best in unchecked:
            if shared.outcome(books[settings.index(best.setting)], best.setting) != best:
                raise QuorumError(
                    f"the sweep's shortcut and a replay disagree on {best.setting}; please report this, and sweep a"
                    " matrix instead, which takes no shortcut"
                )


def _outcome(shared: SharedData, task: tuple[bytes, Setting], *, may_cut: bool) -> tuple[Outcome, bool]:
    """Return the outcome of a book, and whether it is the shortcut's."""
    book = msgspec.json.decode(task[0], type=Book)
    found = shared.by_shortcut(book, task[1]) if may_cut else None
    return found or shared.outcome(book, task[1]), found is not None


def replay_each(
    work: Callable[[SharedData, Task], Result], tasks: Sequence[Task], sources: Sources, book: Book, workers: int
) -> Generator[Result | None, None, None]:
    """Yield the result of each task in order; None if its process died. Each process reads the book's data once."""
    if workers == 1:
        shared = SharedData(sources, book)
        yield from (work(shared, task) for task in tasks)
    else:
        open_archive(sources.archive, book, sources.start_ns, sources.end_ns)  # fails before any process starts
        yield from run_in_order(partial(_in_worker, work, sources, encode(book)), tasks, workers)


def _in_worker(work: Callable[[SharedData, Task], Result], sources: Sources, book: bytes, task: Task) -> Result:
    return work(_data_of_worker(sources, book), task)


@cache
def _data_of_worker(sources: Sources, book: bytes) -> SharedData:
    """Read the archive during a worker's first task, so that an error in it reaches the parent."""
    return SharedData(sources, msgspec.json.decode(book, type=Book))


def ask_models(
    data: dict[str, Any],
    settings: Sequence[Setting],
    sources: Sources,
    on_progress: Callable[[Progress], None],
    on_asked: Callable[[Reached], None],
    stopping: threading.Event,
    build: Build = parse_book,
) -> list[str]:
    """Ask the models all questions of a sweep that have no recorded answer, and save the answers in the cassette.

    Return caveats: what the models cost, and whether the combinations were asked different questions. Combinations that
    lead to the same questions ask them once, and `per_run_usd` caps all of them together. Raises the errors of
    `record_span`, and QuorumError if a question stays unanswered, because runs that miss some answers cannot be
    compared.
    """
    from quorum.replay.cassette.ask_models import recorded_run  # noqa: PLC0415 - imports model clients
    from quorum.replay.cassette.find_questions import Span, check_answered, record_span  # noqa: PLC0415 - imports model clients

    books = [book_with(data, setting, build) for setting in settings]
    asking = [book for book in books if book.on_unrecorded == "ask" and parameters_of(book)]
    if sources.cassette is None or not asking:
        return []
    recorded = RecordedVerdicts.load(sources.verdicts) if sources.verdicts else RecordedVerdicts()
    span = Span(sources.archive, sources.start_ns, sources.end_ns)
    distinct = list({question_settings(book): book for book in asking}.values())
    run, usd = recorded_run(distinct[0], *span[:3]), NOTHING
    for book in distinct:
        ends = book is distinct[-1]
        asked = record_span(book, span, sources.cassette, recorded, on_progress, on_asked, stopping, run=run, ends=ends)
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
        past = Past(sources.archive, book, sources.start_ns, warm_from_ns)
        self.data = Data(self.frames, list(archived_inputs(source)), past, sources.passages)
        self.answers = SharedAnswers(sources.verdicts, sources.cassette)
        self._check_bars = cache(partial(check_bars, sources.archive, self.frames))
        self._book, self._noted = book, source.unmodeled
        self._sampled: dict[tuple[int, ...], tuple[Prices, TradingDays]] = {}
        self._priced = Priced.at([*map(price_times, self.frames)])

    def outcome(self, book: Book, setting: Setting, log: SweepLog | None = None) -> Outcome:
        """Backtest a book with the full engine, and return its results, labeled with the varied values in `setting`.

        Pass a `log` of your own to collect more from the run's events.
        """
        with gc_paused():  # what the run no longer needs is freed before a collection would visit it
            return self._outcome(book, setting, log or SweepLog())

    def _outcome(self, book: Book, setting: Setting, log: SweepLog) -> Outcome:
        try:
            self._check_bars(book.features.bar_s)
            run = Backtest(book, self.data, self.answers.for_run(book), sink=log)
            run.complete()
        except QuorumError as error:
            return Outcome(setting=setting, failure=str(error))
        except Exception as error:
            if not own_traceback(error):
                raise
            return Outcome(setting=setting, failure=" ".join([*getattr(error, "__notes__", ()), described(error)]))
        closes = {each.name: each.market.price for each in run.desk.listed}
        times, equity = marked_equity(log.accounts, book, log.first_clock, self._priced, closes)
        changes = [event for event in log.accounts if type(event) is PositionChanged]
        closed_at, ends_open = log.round_trips()
        counted = Outcome(
            setting=setting,
            orders=log.counts[OrderRequested],
            fills=log.counts[OrderFilled],
            breakers=log.counts[BreakerTripped],
            fees=float(changes[-1].total_fees) if changes else 0.0,
            trades=len(closed_at),
            ends_open=ends_open,
        )
        return self._measured(counted, run, log, times, equity, run.exchange.doubt)

    @gc_paused()
    def by_shortcut(self, book: Book, setting: Setting) -> Outcome | None:
        """Backtest a book on the compiled fast path, or return None if it needs the full engine."""
        if self.data.inputs or not self.frames or not is_plain(book) or not find_spec("numba"):
            return None
        try:
            self._check_bars(book.features.bar_s)
            run, log = Backtest(book, self.data), SweepLog()
            traded = self._shortcut.trade(run)
        except QuorumError:
            return None
        if traded is None:
            return None
        log.watch.holdings[book.instruments[0].id] = traded.holdings
        counted = replace(traded.counted, setting=setting)
        return self._measured(counted, run, log, traded.times, traded.equity, traded.doubt)

    @cached_property
    def _shortcut(self) -> Shortcut:
        from quorum.research.experiments.sweep_shortcut import Shortcut  # noqa: PLC0415 - imports numba

        return Shortcut(self.frames, calendars(self._book)[0])

    def _measured(
        self, counted: Outcome, run: Backtest, log: SweepLog, times: Ints, equity: Floats, doubt: float
    ) -> Outcome:
        """Complete an outcome that has only its counts. `doubt` is what pessimistic fills would have cost more."""
        book, watch, (prices, days) = run.desk.book, log.watch, self._prices(run.desk.book)
        start, end, cash = int(times[0]), int(times[-1]), days.cash_returns(times, book)
        held = buy_and_hold(times, total_return(prices, watch.actions), book)
        utc_days = (days.closes[days.first :] - 1) // NS_PER_DAY
        return replace(
            counted,
            end_equity=float(equity[-1]),
            metrics=measure(CURVE_METRICS, curve_of(book, days, times, equity, held, watch.stopped_at(start, end))),
            pessimistic_return_pct=pessimistic_return_pct(book, float(equity[-1]), doubt),
            stopped=watch.stop(start, end),
            unused=log.settings.unused(book),
            unfunded=tuple(watch.unfunded(book, end)),
            unmodeled=of_columns(run.doubted_columns())
            | unmodeled(book, watch, prices, self._noted)
            | of_fallback(book)
            | of_web_search(book),
            days=tuple(days.counted.tolist()),
            utc_days=() if np.array_equal(utc_days, days.counted) else tuple(utc_days.tolist()),
            returns=tuple(days.returns(times, equity).tolist()),
            market=tuple(days.returns(times, held).tolist()),
            cash=tuple(cash.tolist()) if cash.any() else (),
            warmed=run.warmed,
            trial=trial_of(book, start, end, counted.fills, float(equity[-1])),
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


class SweepLog:
    """A log that keeps equity marks, tracks when trading stops, and counts other events."""

    def __init__(self) -> None:
        """Create an empty log."""
        self.accounts: list[EquityMarked | PositionChanged] = []
        """Equity marks and changes of positions, in order."""
        self.counts = Counter[type[Event]]()
        self.first_clock = 0
        self.watch, self.settings = TradingWatch(), SettingsWatch()

    def journal(self, event: Event) -> None:
        """Count an input event of the backtest. Clock ticks are not counted; only the time of the first is kept."""
        if type(event) is not ClockTicked:
            self._count(event)
        elif not self.first_clock:
            self.first_clock = event.observed_at

    def derived(self, event: Event) -> None:
        """Keep equity marks and positions, and count all derived events but the marks."""
        if type(event) is EquityMarked or type(event) is PositionChanged:
            self.accounts.append(event)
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
