"""Runs one replay: from an archive and a book to a folder with log, prices, metrics and report.

However a run ends, its log is closed and can be verified and audited. A run that was stopped is marked as partial.
"""

import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import cached_property
from importlib.metadata import version
from pathlib import Path
from shutil import rmtree

import msgspec
import pyarrow as pa

from quorum.archive.reader.archive import Archive, NoMarketDataError, period_of_data
from quorum.archive.reader.row_tally import RowTally
from quorum.books.deciding import require_stop
from quorum.connectors.voters import offline_voters
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import NotRecordedError, ReplayGateway, load_asked, of_other_servers, parameters_of
from quorum.replay.cassette.recorded import RecordedVerdicts, RepeatedVerdicts, check_voters
from quorum.replay.engine import Engine
from quorum.replay.pace import WallPacer
from quorum.replay.provenance import this_provenance
from quorum.replay.settings import BacktestOptions, Progress, Reached
from quorum.replay.warm_up import Past
from quorum.reports.measures import no_trade
from quorum.reports.measures.caveats.settings import of_fractions, of_intervals, of_text_keys
from quorum.reports.measures.caveats.voters import of_web_search
from quorum.reports.measures.own_time import signal_facts
from quorum.reports.measures.price_samples import PriceSampler
from quorum.reports.measures.price_watch import PriceWatch
from quorum.reports.measures.tally import Tally
from quorum.reports.pages.outputs import finish, write_summary
from quorum.reports.pages.results import NO_EVENT, Summary, Unlogged, trial_of_run, unlogged
from quorum.runs.caveat import RefusedRunError, refuse_unconfirmed
from quorum.runs.log import DecisionLog, NoLog, open_log
from quorum.runs.look_ahead import LOOK_AHEAD
from quorum.runs.replacing import new_run
from quorum.runs.rundir import BOOK, LOG, RunDir
from quorum.runs.trial_log import record_trials
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import ArchiveError, StoppedError
from quorum.schemas.events.operations import failure_of

type RunSummary = Summary | Unlogged
"""What a replay returns. Without a log, it has only a few figures."""


class RunningReplay:
    """A replay that reports progress and can be stopped."""

    def __init__(self, book: Book, settings: BacktestOptions) -> None:
        """Open the archive and the recorded verdicts. Raises QuorumError if one is unusable. Writes nothing."""
        self.book = msgspec.json.decode(encode(book), type=Book)
        """The book as an audit will read it: a 0 that Python code gave for a float is logged as 0.0."""
        self.settings = settings
        require_stop(self.book)
        refuse_unconfirmed(self.book, settings.frame_caveats or ())
        self._source = self._opened()
        self._replayed = settings.replayed()
        recorded = RecordedVerdicts()
        if place := settings.verdicts:
            recorded = RepeatedVerdicts(Path(place)) if settings.repeats_verdicts else RecordedVerdicts.load(place)
        self._recorded = recorded
        self._asked = None if settings.cassette is None else load_asked(settings.cassette)
        self._overruled = check_voters(settings.verdicts, book)
        self.engine: Engine | None = None
        self.unanswered: tuple[str, ...] = ()
        """Sentences about the questions that models were not asked or did not answer."""
        self._stopped = threading.Event()

    def _opened(self) -> Archive:
        try:
            return self.settings.opened(self.book)
        except NoMarketDataError as error:
            raise NoMarketDataError(f"{error}{period_of_data(self.settings.archive, self.book)}") from None

    @cached_property
    def _past(self) -> Past:
        return self.settings.past(self.book)

    def cautions(self) -> list[str]:
        """Return the reasons known in advance why this run will not trade, or will be measured badly."""
        recorded = self.settings.verdicts is not None or self.settings.cassette is not None
        reasons = no_trade.cautions(self.book, self._source, has_record=recorded, has_past=bool(self._past))
        found = [f"this book will not trade: {each}" for each in reasons]
        if self.book.retrieves and not self.settings.passages:
            from quorum.connectors.documents import undocumented  # noqa: PLC0415 - most books have none

            found += undocumented(self.book)
        found += map(str, of_web_search(self.book))
        found += of_text_keys(self.book, self._source)
        found += of_other_servers(self.book, self._asked) if self._asked else ()
        return [*found, *self._overruled, *of_fractions(self.book), *of_intervals(self.book)]

    def stop(self) -> None:
        """End the run before the next event. The results so far are kept and marked as partial."""
        self._stopped.set()
        if self.engine is not None:
            self.engine.stop = True

    def run(
        self, on_progress: Callable[[Progress], None], on_asked: Callable[[Reached], None] = lambda _: None
    ) -> RunSummary:
        """Replay to the end, or until `stop`, write the run's folder, and add the run to the log of trials.

        Answers that are missing from the cassette are requested before the replay, and `on_asked` reports progress. An
        earlier run in the folder is replaced at the end, unless this one was stopped; see `runs.rundir.newest_run`.

        Raises ArchiveError if the folder contains anything but a run or cannot be written, or if the archive cannot be
        read; QuorumError if a verdict is missing and `on_unrecorded` is `fail`, or if it cannot be requested;
        StoppedError if an agent fails. The log up to that point is kept, with the alert about a failed agent. See
        `runs.replacing.new_run` for its place. Raises RefusedRunError, and keeps nothing, if the figures are probably
        wrong.
        """
        with gc_paused(), new_run(self.settings.out, self.book, self._replayed, self._is_partial) as out:
            if self.settings.speed is not None and self.settings.cassette is not None:
                self._ask(on_progress, on_asked)  # a paced replay cannot wait for answers
            try:
                summary = self._run(out, on_progress)
            except NotRecordedError:
                if self.settings.cassette is None:
                    raise
                rmtree(out / LOG, ignore_errors=True)  # a run without a log has none
                self._ask(on_progress, on_asked)
                summary = self._run(out, on_progress)
            self._check_trustworthy(summary, out)
        record_trials([trial_of_run(self.book, summary)])
        return summary

    def _check_trustworthy(self, summary: RunSummary, out: Path) -> None:
        """Raise RefusedRunError if the run has a caveat that its book must confirm."""
        try:
            refuse_unconfirmed(self.book, () if summary.interrupted else summary.caveat_records)
        except RefusedRunError:
            rmtree(out / LOG, ignore_errors=True)  # with a log, the folder would be kept as that of a failed run
            raise

    def _is_partial(self) -> bool:
        return self.engine is not None and self.engine.is_partial

    def _ask(self, on_progress: Callable[[Progress], None], on_asked: Callable[[Reached], None]) -> None:
        """Request the answers that are missing from the cassette, if the book allows it."""
        book = self.book
        cassette = self.settings.cassette
        if cassette and book.on_unrecorded == "ask" and any(parameters_of(book)):
            from quorum.replay.cassette.find_questions import ArchiveSpan, record_span, unanswered  # noqa: PLC0415 - imports clients

            settings = self.settings
            span = ArchiveSpan(settings.archive, settings.start_ns, settings.end_ns)
            if covered := settings.covered:  # nothing is paid for the questions of later rows
                span = span._replace(end_ns=covered.inputs_until, warm_from_ns=covered.warm_from)
            self._asked = record_span(book, span, cassette, self._recorded, on_progress, on_asked, self._stopped)
            self.unanswered = tuple(unanswered(self._asked))
            self._source = self._opened()

    def _facts_of_inputs(self, engine: Backtest, rows: RowTally) -> dict[str, object]:
        """Return the rows that the run has read, and any check for look-ahead, warm-up and caveats of frames."""
        if engine.is_partial:  # it has stopped inside a frame, or even between the rows of one moment
            rows = RowTally(self._source)
            rows.read_prices(engine.now + 1)
            rows.read_inputs(engine.now + 1)
        warm_up = self._past.used(is_enough=engine.warmed) if self._past else None
        read = rows.result(engine.series_read, warm_up.first_ns if warm_up else self.settings.start_ns or 0)

        facts: dict[str, object] = msgspec.structs.asdict(read)
        if check := engine.look_ahead(self.settings.zone):
            facts[LOOK_AHEAD] = check
        if warm_up:
            facts["warm_up"] = warm_up
        if self.settings.frame_caveats is not None:
            facts["frame_caveats"] = self.settings.frame_caveats
        return facts

    def _describe(self, out: Path) -> None:
        """Write the book, the inputs and the software of the run into its folder."""
        (out / BOOK).write_bytes(msgspec.json.format(encode(self.book), indent=2) + b"\n")
        self._replayed.write(out)
        this_provenance().write(out)

    def _run(self, out: Path, on_progress: Callable[[Progress], None]) -> RunSummary:
        began = time.perf_counter()
        settings = self.settings
        source = self._source
        past = self._past
        self._describe(out)
        tally = Tally(RunDir(out, is_trusted=True), self.book)
        prices = PriceSampler(self.book, report=settings.report and settings.log != "none")
        price_watch = PriceWatch(self.book, source.corporate_actions(), source.unmodeled)
        log = open_log(out, settings.log, tally.follow_unlogged)
        if not isinstance(log, NoLog):
            log.follow = tally.follow
        gateway = ReplayGateway(self.book, self._recorded, offline_voters(self.book), self._asked)
        rows = RowTally(source)
        data = Data.streamed(self.book, source, past, settings.passages, rows)

        def show() -> None:
            on_progress(Progress(*source.span, engine.now, engine.seq))

        with ExitStack() as on_failure:  # a model may not load, or the warm-up may fail
            on_failure.callback(log.close)
            engine = self.engine = Backtest(self.book, data, gateway, sink=log)
            on_failure.pop_all()
        engine.stop = self._stopped.is_set()
        if settings.speed is not None:
            engine.pacer = WallPacer(settings.speed, show)
        try:
            for frame in engine:
                rows.add_prices(frame)
                prices.process(frame, engine.rows)
                price_watch.process(frame, engine.rows)
                show()
        except StoppedError as error:
            log.derived(failure_of(self.book.name, error, engine.now))
            raise
        finally:
            log_sha256 = log.close()
        facts = {"interrupted": engine.is_partial, "log_sha256": log_sha256, **run_facts(engine, gateway, source)}
        facts |= self._facts_of_inputs(engine, rows)
        facts["timing"] = timing(engine.seq, time.perf_counter() - began)
        closes = prices.closes()
        facts |= signal_facts(self.book, closes, engine.first_signal_at())
        facts |= price_watch.facts(closes.sampled)
        if isinstance(log, NoLog):
            if log.started_at is None:
                raise ArchiveError(f"{settings.out}: {NO_EVENT}")
            summary = unlogged(log, tally, closes, facts)
            write_summary(summary, out)
            return summary
        candles = prices.candles
        del prices
        pa.default_memory_pool().release_unused()  # the figures of a large run need the room
        if isinstance(log, DecisionLog):
            facts["started_at"] = log.started_at
        return finish(
            out, facts, report=settings.report, written=log, tally=tally, closes=closes, candles=candles, is_trial=True
        )


def run_facts(
    engine: Backtest,
    gateway: ReplayGateway,
    source: Archive,
    ended: dict[str, int] | None = None,
    missed: dict[str, int] | None = None,
    doubted: list[str] | None = None,
) -> dict[str, object]:
    """Return the facts about a finished backtest's inputs, for its summary.

    The last three arguments supply the strategy's warnings when the strategy itself was not run, as in an audit.
    """
    ended = (ended or {}) | dict(engine.ended_series())
    missed = (missed or {}) | engine.missed_series()
    doubted = doubted or engine.doubted_columns()
    refused = Counter(source.refused) + Counter(duplicate=source.contradicting)
    return {
        "market_events": engine.rows,
        "journal_entries": engine.seq,
        "fill_doubt": round(engine.exchange.doubt, 8),
        **engine.exchange.lacking_data,
        **({"ended_series": ended} if ended else {}),
        **({"missed_series": missed} if missed else {}),
        **({"doubted_columns": doubted} if doubted else {}),
        "coverage": gateway.coverage,
        "duplicates_dropped": source.dropped,
        **({"refused": dict(refused)} if refused else {}),
        **({"has_session": True} if source.has_session else {}),
        **({"unmodeled": source.unmodeled} if source.unmodeled else {}),
        **({"unused": unused} if (unused := source.unused()) else {}),
    }


def timing(entries: int, replayed_s: float) -> dict[str, object]:
    """Return a run's measurements of speed, which differ between machines."""
    return {
        "replayed_s": round(replayed_s, 3),
        "events_per_s": round(entries / replayed_s),
        **_peak_memory(),
        "python": sys.version.split()[0],
        "quorum": version("quorum-trading"),
    }


def _peak_memory() -> dict[str, int]:
    """Return the most memory that this process has used; nothing on Windows, where Python does not report it."""
    if sys.platform == "win32":
        return {}
    import resource  # noqa: PLC0415

    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return {"peak_rss_mb": round(peak / (2**20 if sys.platform == "darwin" else 2**10))}
