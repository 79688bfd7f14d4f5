"""Runs one backtest in a worker process, on this machine or on a node of a cluster.

A job has digests of everything besides its book that the result depends on: code, market data and recorded answers.
"""

import faulthandler
from collections.abc import Callable
from functools import cache
from hashlib import sha256
from pathlib import Path
from socket import gethostname
from typing import NamedTuple

from msgspec.structs import replace

import quorum
from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.files import Place
from quorum.archive.reader.row_tally import rows_to_read
from quorum.files.untrusted_paths import file_sha256
from quorum.replay.provenance import library_versions
from quorum.replay.settings import Sources
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.research.experiments.result_store import TRANSIENT
from quorum.research.experiments.shared_data import SharedData, what_is_read
from quorum.research.experiments.user_modules import imported_modules
from quorum.research.experiments.vote_log import VoteLog
from quorum.research.screening.allow_list import NeedsEngineError
from quorum.runs.cassette import SUFFIX
from quorum.runs.log import log_sha256_of
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import QuorumError
from quorum.strategies.host.loading import is_function
from quorum.strategies.library import built_in_name

STDERR = 2
_PACKAGES = (
    "schemas market ledger series indicators agents strategies connectors archive storage replay reports".split()
)
_PACKAGES += ["research/experiments", "research/screening"]


class BacktestJob(NamedTuple):
    """One backtest for a worker process: the book, its inputs, and digests to verify that its code and data are the
    same.
    """

    book: Book
    sources: Sources
    code: str
    data: str
    timeout_s: int | None
    warm_from_ns: int = 0
    answers: str = ""
    scores_votes: bool = False
    verdicts: str = ""

    @property
    def key(self) -> str:
        """The key under which the result is cached: a digest of the book, Quorum's code and the data.

        The book contains its own code and prompt, and the digests of its models' files.
        """
        inputs = f"{self.code}{self.data}{self.scores_votes}{self.verdicts}{self.sources.zone}"
        digest = sha256(inputs.encode() + encode(self.book)).hexdigest()
        return TRANSIENT + digest if self.reads_other_files else digest

    @property
    def can_be_stored(self) -> bool:
        """Whether the key tells results apart. No digest covers a function in a notebook, or the answers in a lake."""
        return not (any(map(is_function, self.book.code)) or (self.sources.verdicts and not self.verdicts))

    @property
    def reads_other_files(self) -> bool:
        """Whether the result may depend on files that no digest covers: documents, or what the user's code opens."""
        return self.book.retrieves or not all(map(built_in_name, self.book.code))


_loaded: dict[tuple[object, ...], SharedData] = {}
"""The data of this process's last job. Jobs come sorted by their data."""


def backtest(job: BacktestJob) -> SweepOutcome:
    """Run one backtest in the full engine, and return its result. An error is returned as the result's `failure`.

    The whole process exits if the backtest takes longer than `job.timeout_s`.
    """

    def replay(shared: SharedData) -> SweepOutcome:
        log = VoteLog(job.book) if job.scores_votes else None
        outcome = shared.outcome(job.book, {}, log)
        if job.reads_other_files:
            outcome = replace(outcome, modules=imported_modules())
        return replace(outcome, votes=log.votes()) if log else outcome

    return _guarded(job, replay)


def screen(job: BacktestJob) -> SweepOutcome | str:
    """Do what `backtest` does without the full engine, or return why the book needs it."""

    def screened(shared: SharedData) -> SweepOutcome | str:
        try:
            return shared.screened(job.book)
        except NeedsEngineError as error:
            return str(error)

    return _guarded(job, screened)


def _guarded[Result](job: BacktestJob, work: Callable[[SharedData], Result]) -> Result | SweepOutcome:
    if job.timeout_s:
        faulthandler.dump_traceback_later(job.timeout_s, exit=True, file=STDERR)  # works inside compiled code, too
    try:
        if job.code != code_digest():
            return failure(f"Quorum or its libraries differ on {gethostname()}; install the same versions everywhere")
        return work(load_data(job))
    except QuorumError as error:
        return failure(str(error))
    except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever a row raises, the others go on
        return failure(f"{type(error).__name__}: {error}")
    finally:
        if job.timeout_s:
            faulthandler.cancel_dump_traceback_later()


def failure(why: str) -> SweepOutcome:
    """Return the result that stands for a failed backtest in an experiment."""
    return SweepOutcome(setting={}, failure=why)


def load_data(job: BacktestJob) -> SharedData:
    """Return a job's data, which this process keeps until a job needs other data. Raises QuorumError."""
    sources = job.sources
    book = job.book
    key = sources, job.data, job.answers, what_is_read(book)
    if key not in _loaded:
        _loaded.clear()
        shared = SharedData(sources, book, job.warm_from_ns)
        if data_digest(sources, job.warm_from_ns, book) != job.data:
            raise QuorumError(f"{sources.archive}: changed during the experiment, or differs on {gethostname()}")
        if job.answers not in cassette_history(sources.cassette):
            raise QuorumError(f"{sources.cassette}: changed during the experiment, or differs on {gethostname()}")
        _loaded[key] = shared
    return _loaded[key]


def unload_data() -> None:
    """Free the data that this process has kept."""
    _loaded.clear()


@cache
def code_digest() -> str:
    """Return a digest of Quorum's code and the library versions on which a backtest's result depends.

    Unlike `this_software`, it also covers the simulated exchange, the voters and the metrics.
    """
    digest = sha256()
    for package in _PACKAGES:
        root = Path(quorum.__file__).parent / package
        for path in sorted(root.rglob("[!.]*")):
            if path.is_file() and "__pycache__" not in path.parts:
                digest.update(f"{path.relative_to(root).as_posix()}{file_sha256(path)}".encode())
    for name, version in library_versions().items():
        digest.update(f"{name} {version}".encode())
    return digest.hexdigest()


def data_digest(sources: Sources, warm_from_ns: int, book: Book) -> str:
    """Return a digest of a time span and the rows that a book reads in it or may warm up on. Raises ArchiveError."""
    span = sources.start_ns, sources.end_ns, warm_from_ns
    archive = open_archive(sources.archive, book, warm_from_ns, sources.end_ns)
    rows = rows_to_read(archive, book.mark_every_min).digests
    return sha256(repr((span, rows, sorted(archive.refused.items()))).encode()).hexdigest()


def verdicts_digest(place: Place | None) -> str:
    """Return a digest of the answers in a run or a cassette; an empty string for any other place."""
    if not isinstance(place, Path):
        return ""
    return log_sha256_of(place) or cassette_history(place)[-1]


def cassette_history(cassette: Path | None) -> list[str]:
    """Return a digest of each state that a cassette has been in, oldest first. Every recording adds one file."""
    history = [""]
    for path in sorted(cassette.glob(f"*{SUFFIX}")) if cassette else ():
        history.append(sha256(f"{history[-1]}{file_sha256(path)}".encode()).hexdigest())
    return history
