"""Runs one backtest in a worker process, on this machine or on a node of a cluster."""

from __future__ import annotations

import faulthandler
from hashlib import sha256
from socket import gethostname
from typing import NamedTuple

from quorum.replay.settings import Sources
from quorum.replay.sweep import SharedData, archive_settings
from quorum.reports.measures.outcome import Outcome
from quorum.research.matrix.digests import cassette_history, code_digest, data_digest
from quorum.schemas.book.book import Book, decode_book
from quorum.schemas.errors import QuorumError

STDERR = 2


class Job(NamedTuple):
    """An encoded book and its inputs, with the digests that the worker must find."""

    book: bytes
    sources: Sources
    code: str
    data: str
    timeout_s: int
    warm_from_ns: int | None = None
    answers: str = ""

    @property
    def key(self) -> str:
        """Identifies the result. The book contains its own code and prompt, and the digests of its models' files."""
        return sha256(f"{self.code}{self.data}".encode() + self.book).hexdigest()


_loaded: dict[tuple[object, ...], SharedData] = {}
"""The data of this process's last job. Jobs come sorted by their data."""


def backtest(job: Job) -> Outcome:
    """Return the outcome of a job, which names any failure. End the process if the job takes too long."""
    faulthandler.dump_traceback_later(job.timeout_s, exit=True, file=STDERR)  # works inside compiled code, too
    try:
        if job.code != code_digest():
            return failure(f"Quorum or its libraries differ on {gethostname()}; install the same versions everywhere")
        book = decode_book(job.book)
        return _shared_data(job, book).outcome(book, {})
    except QuorumError as error:
        return failure(str(error))
    except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever a row raises, the others go on
        return failure(f"{type(error).__name__}: {error}")
    finally:
        faulthandler.cancel_dump_traceback_later()


def failure(why: str) -> Outcome:
    """Return the outcome of a row that failed."""
    return Outcome(setting={}, failure=why)


def _shared_data(job: Job, book: Book) -> SharedData:
    sources = job.sources
    key = sources, job.data, job.answers, book.name, archive_settings(book)  # commands are read by the book's name
    if key not in _loaded:
        _loaded.clear()
        shared = SharedData(sources, book, job.warm_from_ns)
        if data_digest(sources, job.warm_from_ns, book) != job.data:
            raise QuorumError(f"{sources.archive}: changed during the experiment, or differs on {gethostname()}")
        if job.answers not in cassette_history(sources.cassette):
            raise QuorumError(f"{sources.cassette}: changed during the experiment, or differs on {gethostname()}")
        _loaded[key] = shared
    return _loaded[key]
