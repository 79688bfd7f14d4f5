"""The log of every backtest that this user has made. It tells how many tries a good result took.

A trial is known by its result, not by the name of its book or the place of its archive, so a rerun counts once. The log
is one SQLite file outside the runs. Nothing in a run depends on it, and no run fails because of it.
"""

import logging
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import product
from pathlib import Path

import msgspec

from quorum.files.user_folders import user_path
from quorum.schemas.book.book import Book

LOCK_TIMEOUT_S = 30
_TABLE = """create table if not exists trials (
    market text, start_ns integer, end_ns integer, result text, book text, made_at text default current_timestamp,
    primary key (market, start_ns, end_ns, result)) without rowid"""
_INSERT = "insert or ignore into trials (market, start_ns, end_ns, result, book) values (?, ?, ?, ?, ?)"
_OVERLAPPING = "select result from trials where market = ? and end_ns > ? and start_ns < ?"
_UNUSABLE = (OSError, RuntimeError)
"""`Path.home` raises RuntimeError for a user without a home."""

log = logging.getLogger(__name__)


class LoggedTrial(msgspec.Struct, frozen=True):
    """One backtest in the log of trials: its book, markets and period, and a fingerprint of its result."""

    book: str
    markets: tuple[str, ...]
    start_ns: int
    end_ns: int
    result: str
    """Equal for runs that traded alike."""


def trial_of(book: Book, start_ns: int, end_ns: int, fills: int, end_equity: float) -> LoggedTrial | None:
    """Return a backtest's entry for the log of trials, or None if it never traded and so had no chance to be lucky."""
    if not fills:
        return None
    markets = tuple(sorted({_market(instrument.id) for instrument in book.instruments}))
    profit = end_equity - float(book.cash)
    # With more digits, a screened result and its proof would count as two.
    return LoggedTrial(book.name, markets, start_ns, end_ns, f"{fills} fills, profit {profit:.7g}")


def record_trials(trials: Iterable[LoggedTrial | None]) -> None:
    """Add trials to the log, or warn if it cannot be written. Any number of processes may do so at once."""
    rows = [(market, t.start_ns, t.end_ns, t.result, t.book) for t in trials if t for market in t.markets]
    if not rows:
        return
    try:
        with _opened() as database:
            database.executemany(_INSERT, rows)
    except _UNUSABLE as error:
        _warn("write", error)


def count_trials(trials: Iterable[LoggedTrial | None]) -> int:
    """Return how many distinct backtests have been tried on the same data, for the test of luck.

    These trials count, and all logged ones that share an instrument and some time with them. If they cover several
    periods, the highest count of any one period is returned. If the log cannot be read, warn and count only these.
    """
    given = [trial for trial in trials if trial]
    markets = {market for trial in given for market in trial.markets}
    results = {
        (start, end): {trial.result for trial in given if trial.end_ns > start and trial.start_ns < end}
        for start, end in {(trial.start_ns, trial.end_ns) for trial in given}
    }
    try:
        with _opened() as database:
            for market, span in product(markets, results):
                results[span].update(result for (result,) in database.execute(_OVERLAPPING, (market, *span)))
    except _UNUSABLE as error:
        _warn("read", error)
    return max(map(len, results.values()), default=0)


def trial_log() -> Path:
    """Return the log's path: the value of QUORUM_TRIAL_LOG, or a file in the user's state folder."""
    return user_path("QUORUM_TRIAL_LOG", "STATE", "trials.sqlite")


def _market(instrument: str) -> str:
    """Return an instrument's symbol without venue and punctuation: prices differ little between real venues."""
    symbol, _, venue = instrument.partition("@")
    return instrument if venue == "synthetic" else "".join(filter(str.isalnum, symbol)).upper()


@contextmanager
def _opened() -> Iterator[sqlite3.Connection]:
    path = trial_log()
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        with closing(sqlite3.connect(path, timeout=LOCK_TIMEOUT_S, isolation_level="IMMEDIATE")) as database, database:
            database.execute(_TABLE)
            yield database
    except sqlite3.Error as error:
        raise OSError(f"{path}: {error}") from None


def _warn(verb: str, error: Exception) -> None:
    log.warning(
        "quorum: warning: cannot %s the log of trials (%s), so luck is judged on too few of them;"
        " set QUORUM_TRIAL_LOG to a file that you can write to",
        verb,
        error,
    )
