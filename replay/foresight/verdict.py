"""Decides whether a run's targets foretell its prices, and records what was done against look-ahead."""

from contextlib import suppress

from quorum.replay.foresight.foretelling import Foresight
from quorum.replay.foresight.glance import changes_of, is_suspect
from quorum.replay.foresight.history import Tables, TargetHistory
from quorum.runs.look_ahead import Foretold, LookAheadCheck
from quorum.schemas.book.book import Book
from quorum.schemas.zones import zone_of
from quorum.strategies.host.strategy import StrategyHost
from quorum.strategies.library import FOLLOWERS, built_in_name

ALWAYS_TESTED_CELLS = 1 << 15
"""Up to so many bars times instruments, the whole test takes a few hundredths of a second."""


def may_foresee(book: Book) -> bool:
    """Return whether a strategy needs the test. The library's rules are known to read only bars, unless a series."""
    code = book.strategy.code
    return not (code and built_in_name(code)) or "series(" in code.source


def check_of(book: Book, host: StrategyHost, history: TargetHistory | None, zone: str) -> LookAheadCheck:
    """Test a finished run. `history` is None if it needs no test, and `zone` is that of the user's frames, if any."""
    code = book.strategy.code
    follows_column = code is not None and built_in_name(code) in FOLLOWERS.values()
    own_zone = host.columns.definition.tz if host.columns else None
    tables = history.tables(zone_for(book, zone or own_zone or "")) if history else None
    foretold = None
    if tables and (tables.closes.size <= ALWAYS_TESTED_CELLS or is_suspect(tables)):
        foretold = foretold_by(tables)
    return LookAheadCheck(
        is_recomputed=not follows_column,
        changes=len(changes_of(tables.wanted).rows) if tables else 0,
        foretold=foretold,
        zone=zone,
        is_vectorized=host.columns is not None,
        reads_only_bars=code is None or not may_foresee(book),  # the default rule has no file
    )


def foretold_by(tables: Tables) -> Foretold | None:
    """Return what the targets foretell, by the whole test."""
    return Foresight(tables.closes, tables.starts).of(tables.wanted.table(tables.closes.shape))


def zone_for(book: Book, stated: str) -> str:
    """Return the time zone in which a strategy's author has most likely resampled: their own, or else the market's."""
    named = (book.calendars[each.calendar].zone for each in book.instruments if each.calendar in book.calendars)
    with suppress(ValueError):  # none is stated, or only an offset
        return zone_of(stated).key
    return next(named, "UTC")
