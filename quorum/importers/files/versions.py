"""Joins a new version of a file with what stays of its earlier import: rows, corporate actions and report.

A broker's export has the same name every month, and only that month's rows. The archive keeps all months as one source.
"""

from collections import Counter
from typing import NamedTuple

import msgspec
import numpy as np
import pyarrow as pa

from quorum.archive import lazy_compute as pc
from quorum.archive.action_rules import SAME_ACTION_NS, action_id
from quorum.archive.import_report import ImportReport, Unmodeled
from quorum.archive.layout import TEXT_KINDS, joined
from quorum.connectors.external_data import printable, utc
from quorum.importers.files.batch import set_column
from quorum.importers.files.seams import mismatch, split_like_seams
from quorum.importers.files.texts import AUTHOR_AND_CONTENT
from quorum.importers.merging import Period, by_instrument, is_repeated, is_within, kept_rows, periods_of
from quorum.schemas.errors import ArchiveError

_OF_ALL_BARS: tuple[Unmodeled, ...] = ("dividends", "jumps", "only closes")
"""Notes that hold for a source only if they hold for each of its versions."""


class Source(NamedTuple):
    """What one file has of one kind of data. The tables are `merging.plain`."""

    report: ImportReport
    rows: pa.Table
    actions: pa.Table
    """The corporate actions that its bars tell. Those of a list are its `rows`."""
    opening_dividends: pa.Table
    """Those of each instrument's first bar, which count only if the archive has an earlier bar."""


class Remainder(NamedTuple):
    """What stays of an earlier import."""

    report: ImportReport
    rows: pa.Table
    actions: pa.Table
    files: frozenset[str] = frozenset()
    """Keys of its own files that `rows` take the place of. Ticks in other files stay as they are."""
    unread: int = 0
    """Number of those ticks."""

    @property
    def row_count(self) -> int:
        """Number of all rows that stay."""
        return len(self.rows) + self.unread


def is_reread_whole(earlier: ImportReport, new: ImportReport) -> bool:
    """Return whether an import reads the only file of an earlier one again, for all of its instruments and times."""
    if earlier.source_sha256 != new.source_sha256 or earlier.newest or new.kind == "series":
        return False
    return set(earlier.keys) <= set(new.keys) and (not new.rows_outside or earlier.interval_ns != new.interval_ns)


def remainder(earlier: Remainder, new: Source, *, is_download: bool) -> Remainder:
    """Return what stays of an earlier import. Raises ArchiveError if bars would not fit together."""
    report = new.report
    kind = report.kind
    stored = earlier.rows.filter(~_is_misread(earlier, new))
    if earlier.report.interval_ns != report.interval_ns:  # bars cover none of another length
        return earlier._replace(rows=stored, actions=_beside(earlier.actions, earlier.rows, stored))

    if kind == "actions":
        stored = _without_redated(stored, new.rows)
    rows = kept_rows(kind, stored, new.rows, is_complete=not (is_download or kind in TEXT_KINDS))
    if kind != "bars":
        return earlier._replace(rows=rows)

    _check_fit(earlier.report, stored, rows, new, is_download=is_download)
    actions = _beside(earlier.actions, earlier.rows, stored)

    # A file shows no action before its first close, and without such columns none at all.
    telling = {key for key, noted in report.unmodeled.items() if "dividends" in noted}
    covered = {key: period for key, period in periods_of(kind, new.rows).items() if key in telling}
    actions = actions.filter(~is_within(kind, actions, {key: (lo, hi - 1) for key, (lo, hi) in covered.items()}))
    return earlier._replace(rows=rows, actions=actions)


def _is_misread(earlier: Remainder, new: Source) -> np.ndarray:
    """Return which stored rows came from this very file, if it now gives other times, as with a corrected time zone."""
    report = new.report
    old = earlier.report
    is_corrected = not report.rows_outside or old.interval_ns != report.interval_ns
    if old.source_sha256 != report.source_sha256 or not is_corrected:
        return np.zeros(len(earlier.rows), np.bool_)
    periods = periods_of(report.kind, new.rows)
    read_before = old.newest or periods_of(report.kind, earlier.rows)
    changed = {name: period for name, period in read_before.items() if periods.get(name, period) != period}
    is_misread = is_within(report.kind, earlier.rows, changed)
    if report.kind in TEXT_KINDS:  # those of earlier versions may lie between them
        is_misread &= is_repeated(earlier.rows, new.rows, ["key", AUTHOR_AND_CONTENT[report.kind][1]])
    return is_misread


def _beside(actions: pa.Table, bars: pa.Table, kept: pa.Table) -> pa.Table:
    """Return the actions that some `bars` have told, without those outside the period of the `kept` ones."""
    if len(kept) == len(bars) or not len(actions):
        return actions
    periods = {key: (first, last - 1) for key, (first, last) in periods_of("bars", kept).items()}
    return actions.filter(is_within("bars", actions, periods))


def _without_redated(stored: pa.Table, new: pa.Table) -> pa.Table:
    """Drop the stored actions that the new ones repeat: on the same day, or with the same value some days apart."""
    if not (len(stored) and len(new)):
        return stored
    dated = ["key", "action", "occurred_at"]
    moved = new.filter(~is_repeated(new, stored, dated)).select([*dated, "per_share"])
    numbered = stored.select([*dated, "per_share"]).append_column("index", pa.array(range(len(stored))))
    pairs = numbered.join(moved, ["key", "action", "per_share"], join_type="inner", right_suffix="_new")
    is_near = np.abs(pairs["occurred_at"].to_numpy() - pairs["occurred_at_new"].to_numpy()) <= SAME_ACTION_NS
    is_moved = np.isin(np.arange(len(stored)), pairs["index"].to_numpy()[is_near])
    return stored.filter(~(is_moved | is_repeated(stored, new, dated)))


def _check_fit(earlier: ImportReport, stored: pa.Table, kept: pa.Table, new: Source, *, is_download: bool) -> None:
    """Raise ArchiveError if kept and new bars of an instrument would be on different scales or clocks."""
    report = new.report
    prices = {earlier.prices, report.prices}
    stored_by_key = {key: rows for key, rows, _ in by_instrument(stored, new.rows)}
    for key, kept_bars, new_bars in by_instrument(kept, new.rows):
        problem = mismatch(stored_by_key[key], kept_bars, new_bars)
        overlaps = is_repeated(stored_by_key[key], new_bars, ["number"]).any()
        if "raw" in prices and prices & {"adjusted", "unadjusted"}:
            problem = problem or f"has {report.prices} prices, but the stored ones are {earlier.prices}"
        elif prices & {"adjusted", "unadjusted"} and not overlaps:
            # Such prices include their splits, so no backtest would look for one.
            for before, after in split_like_seams(kept_bars, new_bars):
                if after - before <= 2 * SAME_ACTION_NS + report.interval_ns:
                    problem = problem or f"joins the stored bars at {utc(after)} with a jump by the ratio of a split"
        if problem:
            whole = f"the whole period from {earlier.first[:10]} to {earlier.last[:10]}"
            remedy = f"import {whole}, correct the options, or discard the earlier import of this file with --force"
            if is_download:
                remedy = f"download {whole}, or choose another archive"
            raise ArchiveError(
                f"{printable(f'{report.source}: {key} {problem}')}, so they do not fit together; nothing was written,"
                f" so {remedy}"
            )


def merged(earlier: Remainder, new: Source, stored_as: str) -> Source:
    """Return the one source that has a new version's rows and the remainder of the earlier import."""
    old = earlier.report
    report = msgspec.structs.replace(
        new.report,
        path=old.path,
        stored_as=stored_as,
        newest=_newest(old, new),
        keys=sorted({*old.keys, *new.report.keys}),
        rows_kept=new.report.rows_kept + earlier.row_count,
        first=min(old.first, new.report.first),
        last=max(old.last, new.report.last),
        prices=old.prices or new.report.prices,
        unmodeled=_unmodeled(earlier, new),
    )
    rows = joined([earlier.rows, new.rows])
    earliest = {key: first for key, (first, _) in periods_of("bars", earlier.rows).items()}
    opening = new.opening_dividends.to_pylist()
    follows = [earliest.get(each["key"], each["occurred_at"] + 1) <= each["occurred_at"] for each in opening]
    opening_dividends = _without_redated(new.opening_dividends.filter(pa.array(follows, pa.bool_())), earlier.actions)
    actions = _told_by(report, joined([_without_redated(earlier.actions, new.actions), opening_dividends, new.actions]))
    if report.kind == "actions":
        rows = _told_by(report, rows)
    told = rows if report.kind == "actions" else actions
    report.actions = dict(sorted(Counter(told["action"].to_pylist()).items()))
    return new._replace(report=report, rows=rows, actions=actions)


def _newest(old: ImportReport, new: Source) -> dict[str, Period]:
    """Return the periods that come from the new file, or nothing if all rows do."""
    if old.source_sha256 != new.report.source_sha256:
        return periods_of(new.report.kind, new.rows)
    if old.newest and not new.report.rows_outside:
        return old.newest | periods_of(new.report.kind, new.rows)
    return old.newest


def _told_by(report: ImportReport, actions: pa.Table) -> pa.Table:
    """Give actions the ids of a source. A replay tells by them which ones came with the prices."""
    named = zip(*(actions[name].to_pylist() for name in ("key", "action", "occurred_at")), strict=True)
    ids = [action_id(key, action, at, report.source_sha256) for key, action, at in named]
    return set_column(actions, "id", pa.array(ids, pa.string()))


def _unmodeled(earlier: Remainder, new: Source) -> dict[str, dict[Unmodeled, list[int]]]:
    """Return what a replay must know about the kept and the new rows, and about a jump where they join."""
    noted = dict(earlier.report.unmodeled)
    for key, (first, last) in periods_of("bars", new.rows).items():
        old = noted.pop(key, {}) if key in earlier.report.keys else None
        now = new.report.unmodeled.get(key, {})
        both = {what: list(times) for what, times in now.items()}
        for what, times in (old or {}).items():
            outside = [at for at in times if not first < at <= last]
            if outside or not times:
                both[what] = sorted({*both.get(what, ()), *outside})
        for what in _OF_ALL_BARS if old is not None else ():
            if what in both and not both[what] and not (what in (old or {}) and what in now):
                del both[what]
                if what == "only closes":
                    bare = new.rows if what in now else earlier.rows
                    times = bare.filter(pc.equal(bare["key"], key))["observed_at"].to_pylist()
                    both["some closes"] = sorted({*both.get("some closes", ()), *times})
        if both:
            noted[key] = both
    for key, kept, bars in by_instrument(earlier.rows, new.rows) if new.report.kind == "bars" else ():
        for _, at in split_like_seams(kept, bars):
            known = noted.setdefault(key, {})
            known["splits"] = sorted({*known.get("splits", ()), at})
    return noted
