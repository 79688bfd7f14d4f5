"""Refuses an import before anything is written: if it would lose rows, mix symbols, or ignore an option."""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from quorum.connectors.archive.columns import Floats, Ints
from quorum.connectors.archive.folders import TEXT_KINDS
from quorum.connectors.importers.batch import Batch
from quorum.connectors.importers.earlier import PreviousImports
from quorum.connectors.importers.report import CONFLICT, Report, printable, utc
from quorum.connectors.importers.settings import Settings, check_used
from quorum.schemas.currencies import currency_of, is_same_money
from quorum.schemas.errors import ArchiveError

SAME_PRICE = 0.005
"""Relative difference up to which two closes may be those of one instrument, as two vendors report it."""
MAX_DIFFERING = 0.01
"""Share of the bars that two files may disagree on, besides one, such as the last bar of the older download."""
ANY_SYMBOL = ", or use --symbol '*' if they mean the same"


class _Closes(NamedTuple):
    source: str
    at: Ints
    prices: Floats


class Vetting:
    """Looks at the sources of one import in turn. Every method raises ArchiveError."""

    def __init__(self, settings: Settings, previous: PreviousImports) -> None:
        """Start without sources."""
        self._settings, self._previous = settings, previous
        self._used: set[str] | None = None
        self._named: dict[str, Report] = {}
        """The first source of each instrument that names its symbol."""
        self._closes: dict[str, list[_Closes]] = defaultdict(list)
        self._bars: list[tuple[Report, _Closes]] = []

    def add(self, batch: Batch) -> None:
        """Check a source that has been examined."""
        report, table = batch.report, batch.table
        self._used = batch.used | (self._used or set())
        self._check_losses(report)
        if report.symbol and len(report.keys) == 1 and not self._settings.symbol:
            _check_currency(report)
            first = self._named.setdefault(report.keys[0], report)
            if first.symbol != report.symbol:
                raise _mixed(report, f"is of {report.symbol}, but {first.source} is of {first.symbol}", ANY_SYMBOL)
        if report.kind == "bars" and table.num_rows:
            own = _closes(report.source, table)
            for other in self._closes[report.keys[0]]:
                _check_same(report, own, other)
            self._closes[report.keys[0]].append(own)
            self._bars.append((report, own))

    def finish(self) -> None:
        """Check what follows from all sources together, and from the archive's sources that they do not replace."""
        if self._used is not None:
            check_used(self._settings, self._used)
        staying = self._previous.bars_besides([report for report, _ in self._bars])
        for report, own in self._bars:
            for earlier in staying.get(report.keys[0], ()):
                if earlier.first <= report.last and report.first <= earlier.last:
                    for table in self._previous.tables(earlier, ["occurred_at", "close"]):
                        _check_same(report, own, _closes(f"the archive's {earlier.source}", table))

    def _check_losses(self, report: Report) -> None:
        losses, wanted = report.losses, report.rows_read - report.rows_outside
        lost = sum(each.rows for each in losses.values())
        if 100 * lost > self._settings.max_lost_pct * wanted:
            reason, most = max(losses.items(), key=lambda item: item[1].rows)
            allow = f", or accept the loss with --max-lost-pct {-(-100 * lost // wanted)}" if report.rows_kept else ""
            remedy = "correct the file or the options"
            if reason == CONFLICT:
                remedy = "name what tells them apart with --map symbol=COLUMN or --map time_of_day=COLUMN"
            raise ArchiveError(
                f"{printable(report.source)}: {lost:,} of {wanted:,} rows would be lost, {most.rows:,} of them for one"
                f" reason: {reason} ({most.example}); nothing was written, so {remedy}{allow}"
            )


def _check_currency(report: Report) -> None:
    """Raise ArchiveError if the file's own symbol shows another currency than the name under which it is stored."""
    own, stored = currency_of(report.symbol), currency_of(report.keys[0])
    if report.kind not in TEXT_KINDS and own and stored and not is_same_money(own, stored):
        raise ArchiveError(
            f"{printable(report.source)}: {report.symbol} is quoted in {own}, but {report.keys[0]} in {stored}; nothing"
            f" was written, so correct --instrument, or confirm it with --symbol {report.symbol}"
        )


def _closes(source: str, table: pa.Table) -> _Closes:
    return _Closes(source, table["occurred_at"].to_numpy(), table["close"].to_numpy())


def _check_same(report: Report, own: _Closes, other: _Closes) -> None:
    """Raise ArchiveError if the bars that close at the same time show two different instruments."""
    if not len(other.at) or own.at[0] > other.at[-1] or other.at[0] > own.at[-1]:
        return
    at, here, there = np.intersect1d(own.at, other.at, return_indices=True)
    differing = np.flatnonzero(~np.isclose(own.prices[here], other.prices[there], rtol=SAME_PRICE, atol=0))
    if len(differing) > 1 + MAX_DIFFERING * len(at):
        n = differing[0]
        prices = f"{own.prices[here[n]]:g} at {utc(at[n])}, but {other.source} at {other.prices[there[n]]:g}"
        raise _mixed(report, f"closes at {prices}")


def _mixed(report: Report, how: str, otherwise: str = "") -> ArchiveError:
    remedy = "--instrument '{file}/USD@venue' names each after its file"
    if report.kind in TEXT_KINDS:
        remedy = "leave out --key"
    return ArchiveError(
        f"{printable(f'{report.source} {how}')}, and both would be stored as {report.keys[0]}; nothing was written, so"
        f" give each its own name ({remedy}){otherwise}"
    )
