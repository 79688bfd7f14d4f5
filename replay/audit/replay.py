"""The audit of a replay: the same engine runs it again, and its log, figures and report are compared."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from io import SEEK_END
from itertools import islice, zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, get_args

import msgspec
import pyarrow as pa
from msgspec.structs import replace

from quorum.agents.accounts.stage import next_mark_at
from quorum.archive.parquet import read_parquet
from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.archive.reader.files import Place
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.row_tally import RowTally, change_between, rows_now
from quorum.archive.rows_read import Covered
from quorum.market.frame import Frame
from quorum.replay.audit.log import Audited, CheckedLog, LogEndedError, shown
from quorum.replay.audit.targets import AllowedCode, JournaledAnswers
from quorum.replay.audit.verdicts import AuditGateway, trusted_searches
from quorum.replay.backtest import Backtest, Data
from quorum.replay.run import run_facts
from quorum.replay.same_rows import StoredData
from quorum.replay.warm_up import Past
from quorum.reports.measures.own_time import FIRST_SIGNAL
from quorum.reports.measures.price_samples import PriceSampler
from quorum.reports.measures.price_watch import PriceWatch
from quorum.reports.pages.outputs import finish
from quorum.reports.pages.voter_earnings import with_kept_earnings
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.runs.caveat import Caveat
from quorum.runs.label import without_label
from quorum.runs.log import DERIVED_TOPICS, JOURNAL, SUMS, FileLog
from quorum.runs.look_ahead import LOOK_AHEAD, LookAheadCheck
from quorum.runs.replay_inputs import Replayed
from quorum.runs.rundir import BOOK, EARNINGS, REPORT, SUMMARY, TRIPS, WEIGHTS, RunDir
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import MAX_RECORD_BYTES, UNREADABLE
from quorum.schemas.errors import ArchiveError, DivergedError, QuorumError, StoppedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.execution import Booking, OrderAnswer
from quorum.schemas.events.operations import failure_of
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from quorum.schemas.topics import TOPIC_OF
from quorum.strategies.host.errors import StrategyAnswerError, own_traceback
from quorum.strategies.host.host import CodeHost

ARCHIVED = frozenset(
    kind for kind, topic in TOPIC_OF.items() if topic in ("control", "tweets", "news", "funding", "actions", "series")
)
"""Types of the inputs that every book reads from its archive, other than market data."""
MADE = (SUMMARY, "trades.csv", TRIPS, "equity.parquet", "prices.parquet")
"""Files that every run with a summary has beside its log."""
_OTHER_VERSION = "; all other files match, so if another version of Quorum wrote this page, move it and audit again"
IF_ANY = ("covered", "refused", "has_session", "unmodeled", "unused")
"""Facts that a summary leaves out if they are empty."""
OF_ARCHIVE = ("archive", "duplicates_dropped", *IF_ANY)
"""Facts that follow from the archive and not from the log."""


class RunFacts(StoredData, msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a run's summary that describe its inputs, which an audit cannot always recompute."""

    coverage: dict[str, AnswerCoverage]
    duplicates_dropped: int
    unmodeled: dict[str, dict[str, list[int]]] = {}
    ended_series: dict[str, int] = {}
    missed_series: dict[str, int] = {}
    doubted_columns: list[str] = []
    first_signal_at: int | None = None
    look_ahead: LookAheadCheck | None = None
    frame_caveats: list[Caveat | str] | None = None
    refused: dict[str, int] = {}
    has_session: bool = False
    unused: dict[str, list[str]] = {}


class StatedSummary(msgspec.Struct, kw_only=True):
    """The parts of a run's `summary.json` that an audit needs before it starts. If they are wrong, the audit fails."""

    interrupted: bool
    run: RunFacts
    timing: dict[str, Any]

    @classmethod
    def read(cls, run_dir: Path) -> StatedSummary | None:
        """Read the summary of a run. Return None if it has none, as after a failure.

        Raises DivergedError if the run has figures but no summary, because the summary must have been removed.
        """
        path = run_dir / SUMMARY
        if not path.is_file():
            left = [name for name in (*MADE, WEIGHTS, REPORT) if (run_dir / name).exists()]
            if left:
                raise DivergedError(f"{path}: missing, so {', '.join(left)} cannot be verified")
            return None
        try:
            return msgspec.json.decode(path.read_bytes(), type=cls)
        except UNREADABLE as error:
            raise DivergedError(f"{path}: not a valid summary of a run with a full log: {error}") from None


def check_figures(run_dir: Path, prices: PriceSampler, facts: dict[str, object]) -> tuple[str, ...]:
    """Rebuild a run's files and return their names. Raises DivergedError if one of them differs.

    `facts` are the arguments of `reports.pages.outputs.finish`.
    """
    made: tuple[str, ...] = (*MADE, REPORT) if (run_dir / REPORT).is_file() else MADE
    with TemporaryDirectory(prefix="quorum-audit-") as folder:
        again = Path(folder)
        shutil.copyfile(run_dir / BOOK, again / BOOK)
        try:
            (again / "log").symlink_to((run_dir / "log").resolve(), target_is_directory=True)
        except OSError:  # on Windows, links need a privilege
            shutil.copytree(run_dir / "log", again / "log")
        summary = finish(again, facts, report=REPORT in made, closes=prices.closes(), candles=prices.candles)
        if REPORT in made and (run_dir / EARNINGS).is_file():
            page = again / REPORT
            page.write_bytes(with_kept_earnings(page.read_bytes(), run_dir / EARNINGS, summary.log_sha256))
        made += (WEIGHTS,) if (again / WEIGHTS).is_file() or (run_dir / WEIGHTS).is_file() else ()

        for name in made:
            if not (run_dir / name).is_file():
                raise DivergedError(f"{run_dir / name}: missing, although the run has a {SUMMARY}")
            difference = _difference(run_dir / name, again / name)
            if difference:
                advice = _OTHER_VERSION if name == REPORT else ""
                raise DivergedError(f"{run_dir / name} does not match the log: {difference}{advice}")
    return made


def _difference(recorded: Path, rebuilt: Path) -> str:
    """Describe the first difference between two files. Return an empty string if they are equal."""
    if not rebuilt.exists():
        return "this run has no such file"
    actual = without_label(recorded.read_bytes()) if recorded.name == REPORT else recorded.read_bytes()
    expected = rebuilt.read_bytes()
    if actual == expected:
        return ""
    if recorded.suffix == ".parquet":  # other versions of pyarrow write the same table as different bytes
        return _table_difference(recorded, rebuilt)
    lines = zip_longest(actual.splitlines(), expected.splitlines(), fillvalue=b"")
    for number, (one, other) in enumerate(lines, 1):
        if one != other:
            return f"line {number} is {shown(one, 100)!r} instead of {shown(other, 100)!r}"
    return "its line endings differ"


def _table_difference(recorded: Path, rebuilt: Path) -> str:
    """Describe how the tables in two Parquet files differ, or return an empty string. Raises ArchiveError."""
    try:
        actual = read_parquet(recorded.read_bytes(), recorded)
    except (OSError, pa.ArrowException) as error:
        raise ArchiveError(f"{recorded}: cannot be read: {error}") from None
    expected = read_parquet(rebuilt.read_bytes(), rebuilt)
    if actual.schema != expected.schema or len(actual) != len(expected):
        return f"it has {len(actual):,} rows of {', '.join(actual.column_names)} instead of {len(expected):,}"
    columns = [name for name in actual.column_names if not actual[name].equals(expected[name])]
    return f"the values of column {columns[0]} differ" if columns else ""


class Repeated:
    """A replay that is run again for an audit."""

    def __init__(
        self,
        run: RunDir,
        book: Book,
        code: AllowedCode,
        replayed: Replayed | None,
        archive: Place,
        counts: dict[str, int],
        opened: ExitStack,
    ) -> None:
        """Open the inputs of the run. `counts` are the journal's records by type."""
        self._run = run
        self._replayed = replayed
        self._counts = counts
        self._code = code
        self._runs_code = code.admit(book)

        self._book = book
        self._period = (None, None) if replayed is None else (replayed.start_ns, replayed.end_ns)
        self._stated = StatedSummary.read(run.root)
        self._was_stopped = self._stated is not None and self._stated.interrupted
        covered = self._stated.run.covered if self._stated else None
        if covered and self._was_stopped:  # it was on the way to its next row
            covered = replace(covered, prices_until=ALWAYS[1], inputs_until=ALWAYS[1])
        self._source = open_archive(archive, book, *self._period, covered=covered)
        self._tally = RowTally(self._source)
        self._log = CheckedLog(run.root / "log", opened, FileLog.topics, may_end_early=self._stated is None)
        self._gateway = AuditGateway(run, book, replayed, archive)

        # A finished run is given only as many inputs as it has journaled, because the archive may have grown.
        self._outside_targets = self._count(TargetsStated) if book.strategy.rule == "external" else 0
        archived = self._count(*ARCHIVED) + self._outside_targets
        self._texts = opened.enter_context(closing(self._tally.counting(archived_inputs(self._source))))
        inputs = self._texts if self._stated is None else islice(self._texts, archived)
        data = Data(self._frames(), self._with_journaled_ids(inputs), self._past(book, replayed), run.root)
        host = partial(CodeHost, load=code.load) if self._runs_code else partial(JournaledAnswers, run)
        self._engine = Backtest(book, data, self._gateway, sink=self, host=host)
        self._prices = PriceSampler(book, report=(run.root / REPORT).is_file())
        noted = self._stated.run.unmodeled if self._stated else {}  # compared with the archive later
        self._price_watch = PriceWatch(book, self._source.corporate_actions(), noted)

        self._last_seq = _last_seq(run.root / "log" / f"{JOURNAL}.jsonl")
        self._rows = self._last_seq - sum(counts.values())
        """Number of market events before the last journal record; all of them if the run has a summary."""
        self._trusted: list[str] = []
        self._left_out = False
        """Whether the archive contains more than the run read."""

    def _with_journaled_ids(self, inputs: Iterator[Event]) -> Iterator[Event]:
        """Yield inputs. A corporate action keeps its id in the run, though its file may have been imported anew."""
        journaled = self._run.events(JOURNAL, CorporateActionTaken) if self._count(CorporateActionTaken) else ()
        ids: dict[Event, str] = {replace(action, id="", book="", seq=0): action.id for action in journaled}
        for event in inputs:
            is_action = type(event) is CorporateActionTaken
            yield replace(event, id=ids.get(replace(event, id=""), event.id)) if is_action else event

    def _past(self, book: Book, replayed: Replayed | None) -> Past | None:
        """Return the data on which the run warmed up, without older data that has been added since."""
        if replayed is None:
            return None
        archive = self._source.root
        if self._stated is None:
            return Past(archive, book, replayed.start_ns, leads_in=replayed.leads_in)
        if (used := self._stated.run.warm_up) is None:
            return None
        past = Past(
            archive, book, replayed.start_ns, used.first_ns, leads_in=replayed.leads_in, text_keys=used.text_keys
        )
        if not past.equals(used):
            raise DivergedError(
                f"{archive}: the prices or texts on which the run warmed up have changed; use --archive to name the"
                " one that was replayed"
            )
        return past

    def audited(self, *, archive_changed: bool) -> Audited:
        """Repeat the run and compare everything that it wrote. Raises as `audit` does."""
        ended_early = False
        failure = None
        try:
            try:
                self._repeat()
            except Exception:
                self._log.settle()  # events rebuilt before the error may already differ
                raise
        except LogEndedError:
            ended_early = True
        except DivergedError as error:
            read = self._stated.run if self._stated else None
            if read and read.covered and (change := change_between(read, rows_now(self._source, read))):
                error.reworded(f"{error}; the archive has changed since the run: {change}", **change.facts)
            raise
        except StoppedError as error:
            if self._run.counts("alerts").get("ProcessingFailed"):
                self._log.derived(failure_of(self._engine.desk.book.name, error, self._engine.now))
                self._log.close(self._engine.seq)
            raise
        except Exception as error:
            is_expected = isinstance(error, QuorumError) or own_traceback(error)
            if not is_expected or self._stated is not None or self._log.holds_more():
                raise
            ended_early = True  # by the same error that ended the run
            failure = error if isinstance(error, StrategyAnswerError) or own_traceback(error) else None

        log_sha256 = self._log.close(self._engine.seq)
        stated = self._stated
        made = self._check_figures(stated, log_sha256, archive_changed=archive_changed) if stated else ()
        return self._found(made, failure, ended_early=ended_early)

    def journal(self, event: Event) -> None:
        """Check a repeated input event against the next line of the recorded journal."""
        self._log.journal(event)
        self._stop_as_the_run_did(event.seq)

    def derived(self, event: Event) -> None:
        """Check a recomputed output event, such as an order, against the next line of its recorded log file."""
        self._log.derived(event)

    def _stop_as_the_run_did(self, seq: int) -> None:
        """Stop an interrupted run before its last record, which is the clock event of the stop."""
        self._engine.stop = self._was_stopped and seq >= self._last_seq - 1

    def _repeat(self) -> None:
        """Run the replay again. Raises DivergedError if the archive has an input of its period that it did not read."""
        engine = self._engine
        end = 0
        priced_at = 0
        for frame in engine:
            self._tally.add_prices(frame)
            self._prices.process(frame, engine.rows)
            self._price_watch.process(frame, engine.rows)
            end = next_mark_at(engine.desk)
            priced_at = int(frame.observed_at.max(initial=priced_at))
            self._stop_as_the_run_did(engine.seq)
        self._log.settle()

        has_finished = self._stated is not None and not self._was_stopped
        unread = next(self._texts, None) if has_finished else None
        if unread:
            if unread.observed_at <= priced_at:
                raise DivergedError(
                    f"{self._source.root}: the run did not read {type(unread).__name__} {unread.id!r}, which is within"
                    " its period; use --archive to name the one that was replayed"
                )
            self._left_out |= unread.observed_at <= end

    def _frames(self) -> Iterator[Frame]:
        """Yield the archive's frames up to the last row that the run read. The archive may have grown since."""
        read = 0
        for frame in self._source.frames():
            if self._stated is not None and read + len(frame) > self._rows:
                self._left_out = not self._was_stopped
                if read < self._rows:
                    yield frame.cut(0, self._rows - read)
                if self._was_stopped:  # on the way to the next row
                    yield frame.cut(self._rows - read, len(frame))
                return
            read += len(frame)
            yield frame
        if read < self._rows:
            raise DivergedError(
                f"the archive has {self._rows - read:,} fewer market events than the run read; use --archive to name"
                " the one that was replayed"
            )

    def _count(self, *kinds: type[Event]) -> int:
        """Return how many records of these types the run's journal has."""
        return sum(self._counts.get(kind.__name__, 0) for kind in kinds)

    def _check_figures(self, stated: StatedSummary, log_sha256: str, *, archive_changed: bool) -> tuple[str, ...]:
        """Rebuild the run's figures from what is proven, and from the few facts that only its summary contains."""
        # Unless the strategy is run again, what the summary says about its inputs and outputs is taken on trust.
        ended = {} if self._runs_code else stated.run.ended_series
        missed = {} if self._runs_code else stated.run.missed_series
        doubted = [] if self._runs_code else stated.run.doubted_columns
        if doubted:
            self._trusted.append("the caveats about the columns that the strategy returned")
        facts = run_facts(self._engine, self._gateway, self._source, ended, missed, doubted)
        facts = self._with_archive(facts, stated.run, has_changed=archive_changed)
        facts |= self._price_watch.facts(self._prices.prices())

        if warm_up := stated.run.warm_up:
            is_enough = self._engine.warmed if self._runs_code else warm_up.is_enough
            facts["warm_up"] = replace(warm_up, is_enough=is_enough)
        if not self._runs_code and (warm_up or ended or missed):
            self._trusted.append(
                "whether the strategy had enough earlier data, and which of its series ended early or came late"
            )

        facts |= self._facts_of_strategy(stated.run)

        if stated.run.frame_caveats is not None:
            facts["frame_caveats"] = stated.run.frame_caveats
        if stated.run.frame_caveats:
            self._trusted.append("the caveats about the frames that were passed")

        coverage = self._gateway.covered(stated.run.coverage)
        if coverage != self._gateway.coverage:
            self._trusted.append("which verdicts this run asked for, and what it paid for them")
        facts |= {"coverage": coverage, "timing": stated.timing}
        facts |= {"interrupted": self._engine.is_partial, "log_sha256": log_sha256}
        return check_figures(self._run.root, self._prices, facts)

    def _facts_of_strategy(self, run: RunFacts) -> dict[str, object]:
        """Return when the strategy began and how it was checked, as far as the summary states that."""
        facts: dict[str, object] = {}
        if run.first_signal_at is not None:
            facts[FIRST_SIGNAL] = self._engine.first_signal_at() if self._runs_code else run.first_signal_at
        if run.first_signal_at and not self._runs_code:
            self._trusted.append("when the strategy gave its first signal, with which the figures begin")

        if check := run.look_ahead:
            facts[LOOK_AHEAD] = self._engine.look_ahead(check.zone) if self._runs_code else check
        if check and not self._runs_code:
            self._trusted.append("how the strategy was checked for look-ahead")
        return facts

    def _with_archive(self, facts: dict[str, object], run: RunFacts, *, has_changed: bool) -> dict[str, object]:
        """Return `facts` with what a summary says about its archive. Raises DivergedError if the archive disagrees.

        A forged summary looks like a changed archive, so only the user can say that it `has_changed`.
        """
        now = rows_now(self._source, run, None if self._was_stopped else self._tally)
        change = change_between(run, now)
        if self._left_out and not change:
            raise DivergedError(f"{self._source.root}: contains market events or texts that the run did not read")

        path = str(self._source.root) if self._replayed is None else self._replayed.archive
        start_ns, _ = self._period
        warm_from = run.warm_up.first_ns if run.warm_up else start_ns or 0
        facts = facts | {
            "archive": tuple(replace(inputs, path=path) for inputs in now.archive),
            "covered": now.covered and replace(now.covered, warm_from=warm_from),
        }
        stated = {name: getattr(run, name) for name in OF_ARCHIVE}
        differing = [name for name in OF_ARCHIVE if (facts.get(name) or None) != (stated[name] or None)]

        if run.covered:
            excused = self._explained_by_other_data(run, run.covered, differing)
        else:  # it has only digests of files, which later data explains
            excused = {"archive"} if self._left_out else set()
        for name in differing:
            if not (has_changed or name in excused):
                what = f": {change}" if change and name == "archive" else ""
                raise DivergedError(
                    f"{self._run.root / SUMMARY}: `run.{name}` does not match {self._source.root}{what}; if you know"
                    " that this archive has changed since the run, add --archive-changed",
                    **(change.facts if change else {}),
                )
            self._trusted.append(f"`run.{name}` in {SUMMARY}, because the archive has changed since")
        if self._left_out:
            self._trusted.append("that the data ended where the run does; the archive now goes on")

        always = {name: stated.get(name, fact) for name, fact in facts.items() if name not in IF_ANY}
        return always | {name: stated[name] for name in IF_ANY if stated[name]}

    def _explained_by_other_data(self, run: RunFacts, covered: Covered, differing: list[str]) -> set[str]:
        """Return the facts that an archive's other data may explain, and note whether it goes on after the run."""
        source = self._source
        whole = open_archive(source.root, self._book, *self._period)
        if not self._was_stopped and whole.span != source.span:
            self._left_out = any(frame.observed_at[-1] >= covered.prices_until for frame in whole.frames())

        # An archive may have gained unused data, and copies of rows. The other facts may tell of later times too.
        explanations: dict[str, Callable[[], bool]] = {
            "unused": lambda: bool(source.unused()),
            "duplicates_dropped": lambda: source.dropped > run.duplicates_dropped,
            "unmodeled": lambda: whole.unmodeled != source.unmodeled,
            "refused": lambda: whole.refused != source.refused,
            "has_session": lambda: whole.has_session != source.has_session,
        }
        return {name for name, is_explained in explanations.items() if name in differing and is_explained()}

    def _found(self, made: tuple[str, ...], failure: Exception | None, *, ended_early: bool) -> Audited:
        """Build the audit's result: what was compared, what that proves, and what is taken on trust."""
        archive = self._source.root
        trusted = self._gateway.trusted
        texts = self._count(*ARCHIVED)
        fills = self._count(*get_args(OrderAnswer | Booking))
        verdicts = self._count(VerdictGiven, VerdictFailed) - trusted.total()
        derived = sum(self._log.lines[topic] for topic in DERIVED_TOPICS)

        proven = [
            "every decision, order and account, rebuilt by the agents",
            *self._code.proven(),
            f"{fills:,} events of the simulated exchange, including fills",
            f"{texts:,} texts and commands, as recorded in {archive}",
            f"{verdicts:,} verdicts, recomputed or found in the recording that the run used",
            ", ".join((f"log/{SUMS}", *made)),
        ]
        if self._outside_targets:
            proven.insert(1, f"{self._outside_targets:,} answers of an external strategy, as recorded in {archive}")

        doubted = [*self._code.trusted(), *(f"{count:,} {what}" for what, count in sorted(trusted.items()))]
        if ended_early:
            self._trusted.append("that the run ended where its log ends; it left no summary")
        if self._was_stopped:
            self._trusted.append("that the run was interrupted where its log ends")
        if made:
            self._trusted.append("timing in summary.json")
        if (self._run.root / EARNINGS).is_file():
            self._trusted.append(
                f"{EARNINGS} and its section of the report; `quorum explain --voters` computes them again"
            )

        return Audited(
            journal_entries=self._log.lines[JOURNAL],
            market_events=self._rows if ended_early else self._engine.rows,
            derived_events=derived,
            proven=tuple(proven),
            trusted=(f"the data in {archive}", *doubted, *trusted_searches(self._counts), *self._trusted),
            reran=bool(self._code.rerun),
            ends_early=self._left_out,
            is_unfinished=ended_early,
            failure=failure,
        )


class _Numbered(msgspec.Struct):
    seq: int


def _last_seq(path: Path) -> int:
    """Return the `seq` of a journal's last record, or 0 if it has none."""
    with path.open("rb") as file:
        size = file.seek(0, SEEK_END)
        file.seek(max(0, size - MAX_RECORD_BYTES))
        lines = file.read().splitlines()
    try:
        return msgspec.json.decode(lines[-1], type=_Numbered).seq if lines else 0
    except UNREADABLE as error:
        raise ArchiveError(f"{path}: its last line is not a journal record: {error}") from None
