"""Finds the time zone of each row of a file.

The first of these that states a zone counts: the time's own cell, a column of zones, `--tz`, the column's header, and
a line above or below the table. If that name is unknown or ambiguous, as `CST` is, the trading hours in the file decide
between its meanings, or the user is asked.
"""

from collections.abc import Callable
from contextlib import suppress

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from quorum.archive.column_checks import Ints, Mask
from quorum.archive.import_report import ImportReport
from quorum.archive.layout import TEXT_KINDS
from quorum.archive.local_times import split_zone
from quorum.connectors.external_data import printable
from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.column_names import CLOCK, ZONE, ZONES, plain
from quorum.importers.files.column_types import is_text, mostly, sample, strings
from quorum.importers.files.settings import OTHER_ZONE, ImportSettings, MissingOptionError
from quorum.importers.files.vendors import SERVER
from quorum.importers.files.written_times import WrittenTimes, is_spelled, read_times
from quorum.importers.files.zone_names import (
    name_in_header,
    name_in_remark,
    zones_in_column,
    zones_named,
    zones_of_whole_file,
)
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.zones import transitions

ZONE_EXAMPLES = "UTC, America/New_York, Europe/Berlin or another"
Inference = Callable[[Ints], str]
"""Returns the zone that local times suggest. May raise MissingOptionError."""


def stated_times(picked: dict[str, pa.ChunkedArray], field: str, batch: ImportBatch) -> WrittenTimes:
    """Read the times of a field such as `ts`, with every zone that the file states. Raises ArchiveError."""
    return with_zone_of_file(times_of_rows(picked, field, batch), field, batch)


def times_in(column: pa.ChunkedArray) -> WrittenTimes:
    """Read a column of times to which no header or option belongs. Raises ArchiveError if they are ambiguous."""
    batch = ImportBatch(ImportSettings(), ImportReport(source="", kind="series"))
    written = times_of_rows({"ts": column}, "ts", batch)
    if written.unclear_zone:
        raise ArchiveError(
            f"the time zone {printable(written.unclear_zone)} is unclear; write an offset such as +09:00"
        )
    return written


def zone_column(table: pa.Table) -> str:
    """Return the name of the column that has each row's time zone, or ""."""
    names: list[str] = [name for name in table.column_names if plain(name) in ZONES and is_text(table[name].type)]
    for name in names:
        cells = sample(table[name])
        is_known = any(map(zones_named, cells))

        # A `zone` may also be a region of a power market, and `local` says nothing.
        if is_known or (plain(name) != "zone" and mostly(table[name], r"(?i)^(?!local|exchange)\D+$")):
            return name
    return ""


def times_of_rows(picked: dict[str, pa.ChunkedArray], field: str, batch: ImportBatch) -> WrittenTimes:
    """Read the times of a field, with the zones that each row states. Raises ArchiveError."""
    column = picked[field]
    clock = picked.get(CLOCK) if field == "ts" else None
    time_format = batch.settings.time_format
    written, zone_names, shown_format = read_times(column, clock, time_format=time_format, order=batch.vendor.order)
    if not pa.types.is_temporal(column.type):
        batch.propose(time_format=shown_format)
    if clock is not None or is_spelled(column, time_format):
        batch.used.add("time_format")
    elif batch.vendor.zone == SERVER and not pa.types.is_temporal(column.type):
        return written._replace(has_zone=np.zeros_like(written.has_zone))

    # Among other times, a spreadsheet shows midnight as a date alone. Only texts really mix the two.
    if batch.kind not in TEXT_KINDS and not written.are_dates:
        written = written._replace(length=np.zeros_like(written.length))
    if zone_names is not None:
        written = _with_named_zones(written, zone_names, batch)

    # Beside `time_utc`, a column of zones tells where the exchange or the author is.
    if ZONE in picked and not _name_in_headers(field, batch):
        names = pc.utf8_trim_whitespace(strings(picked[ZONE])).fill_null("").combine_chunks()
        written = _with_named_zones(written, names, batch)
    return written


def with_zone_of_file(written: WrittenTimes, field: str, batch: ImportBatch) -> WrittenTimes:
    """Apply the zone in the header, or in a line around the table, to the times that have none. `--tz` overrules it."""
    _compare_with_option(written, batch)
    if batch.settings.tz or written.unclear_zone or not written.lacks_zone.any():
        return written
    in_header = _name_in_headers(field, batch)
    name = in_header or next(filter(None, map(name_in_remark, batch.remarks)), "")
    if not name:
        return written
    zoned = _with_one_of(zones_of_whole_file(name), name, written, written.lacks_zone, batch)
    if not zoned.unclear_zone and not (batch.kind == "bars" and written.are_dates):
        batch.propose(tz="")  # it would overrule the header
        batch.note(f"times are taken as {printable(name)}, as the {'header' if in_header else 'file'} says (--tz)")
    return zoned


def with_zone_completed(written: WrittenTimes, batch: ImportBatch, infer: Inference) -> WrittenTimes:
    """Apply `--tz`, or else the zone from `infer`, to the times that still have none. Raises MissingOptionError."""
    rows = written.lacks_zone
    if not rows.any():
        return written
    zone = batch.settings.tz or (_settled(written, infer) if written.unclear_zone else infer(written.local[rows]))
    batch.propose(tz=zone)
    batch.used.add("tz")
    batch.zone = zone
    return _in_zone(written, zone, rows, batch)


def _compare_with_option(written: WrittenTimes, batch: ImportBatch) -> None:
    """Record whether `--tz` is true of the times that have their own zone. Dates are the same in any zone."""
    moments = written.is_read & written.has_zone & (written.length == 0)
    if not (batch.settings.tz and moments.any()):
        return
    at = (written.local - written.offset)[moments]
    if np.array_equal(_clock_offsets(at, batch.settings.tz), written.offset[moments]):
        batch.used.add("tz")
    else:
        batch.used.add(OTHER_ZONE)


def _clock_offsets(at: Ints, zone: str) -> Ints:
    """Return how far a zone's clocks were ahead of UTC at these times, in ns."""
    name, shift_s = split_zone(zone)
    starts, offsets = np.array(transitions(name), np.int64) * NS_PER_S
    ahead: Ints = offsets[starts.searchsorted(at, "right") - 1] + shift_s * NS_PER_S
    return ahead


def _name_in_headers(field: str, batch: ImportBatch) -> str:
    headers = (batch.headers.get(each, "") for each in ((CLOCK, field) if field == "ts" else (field,)))
    return next(filter(None, map(name_in_header, headers)), "")


def _in_zone(written: WrittenTimes, zone: str, rows: Mask, batch: ImportBatch) -> WrittenTimes:
    return written.in_zone(zone, rows, is_ordered=batch.kind not in TEXT_KINDS)


def _with_named_zones(written: WrittenTimes, names: pa.Array, batch: ImportBatch) -> WrittenTimes:
    """Apply each row's entry in `names` to its time, if that has no zone yet."""
    encoded = names.dictionary_encode()
    distinct = encoded.dictionary.to_pylist()
    codes = encoded.indices.to_numpy()
    for code, name in enumerate(distinct):
        rows = (codes == code) & written.lacks_zone
        if not name or not rows.any():
            continue
        zones = zones_in_column(name, distinct)

        # --tz settles what an abbreviation leaves open.
        if batch.settings.tz and name[0] not in "+-" and (len(zones) != 1 or name == "IST"):
            continue
        written = _with_one_of(zones, name, written, rows, batch)
    return written


def _with_one_of(
    zones: tuple[str, ...], name: str, written: WrittenTimes, rows: Mask, batch: ImportBatch
) -> WrittenTimes:
    """Apply the zone called `name` to some rows. `zones` are its possible meanings.

    If these give different times, texts take the latest. Other rows stay without a zone, and `unclear_zone` is set.
    """
    if zones and all(_agree(written, rows, zones[0], other) for other in zones[1:]):
        return _in_zone(written, zones[0], rows, batch)
    if zones and batch.kind in TEXT_KINDS:  # a text that comes late is merely stale
        offsets = [_in_zone(written, zone, rows, batch).offset for zone in zones]
        batch.note(f"{printable(name)} may be {' or '.join(zones)}, so the latest of these is taken (--tz)")
        batch.propose(tz="")
        return written._replace(offset=np.minimum.reduce(offsets), has_zone=written.has_zone | rows)
    return written._replace(unclear_zone=name, possible_zones=zones)


def _agree(written: WrittenTimes, rows: Mask, one: str, other: str) -> bool:
    return np.array_equal(written.in_zone(one, rows).offset, written.in_zone(other, rows).offset)


def _settled(written: WrittenTimes, infer: Inference) -> str:
    """Return the inferred zone if `unclear_zone` can mean that zone. Else raise MissingOptionError."""
    name = printable(written.unclear_zone)
    rows = written.lacks_zone
    if not written.possible_zones:
        raise MissingOptionError(f"its time zone {name} is unknown", "tz", ZONE_EXAMPLES)
    with suppress(MissingOptionError):
        zone = infer(written.local[rows])
        if any(_agree(written, rows, zone, each) for each in written.possible_zones):
            return zone
    raise MissingOptionError(f"its time zone {name} has several meanings", "tz", " or ".join(written.possible_zones))
