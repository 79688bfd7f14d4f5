"""Runs an import: files in, rows in the archive, one report per source. Files are read one at a time."""

import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext
from hashlib import sha256
from pathlib import Path

import pyarrow as pa
from msgspec.structs import replace

from quorum.archive.catalog import changing_catalog, read_catalog
from quorum.archive.import_report import ImportReport
from quorum.archive.instrument_definition import assumed, read
from quorum.archive.layout import MARKET_KINDS, TOPIC_FOLDERS
from quorum.connectors.external_data import printable
from quorum.connectors.store.protocol import FolderStore
from quorum.files.size_limits import check_unpacked
from quorum.files.untrusted_paths import is_inside
from quorum.importers.files.batch import ImportBatch, clock_skew_ms, latencies_ns, shifted
from quorum.importers.files.binance import is_recording, read_binance
from quorum.importers.files.clues import of_file
from quorum.importers.files.column_mapping import pick
from quorum.importers.files.corporate_actions import actions_of, filled, listed_actions, opening_dividends
from quorum.importers.files.example_rows import example_rows
from quorum.importers.files.file_names import ENDINGS, has_funding_candles, has_reference_prices, named_symbol
from quorum.importers.files.import_checks import Vetting
from quorum.importers.files.lean import is_lean, is_lean_actions, lean_actions, pick_lean
from quorum.importers.files.market import market_batch
from quorum.importers.files.previous_imports import PreviousImports
from quorum.importers.files.raw_tables import (
    NO_ROWS,
    ROW,
    UNREADABLE,
    Progress,
    members,
    read_table,
    remarks_of,
    without_placeholders,
)
from quorum.importers.files.reading import shared_reading
from quorum.importers.files.row_statistics import measure_instruments
from quorum.importers.files.row_validation import examine
from quorum.importers.files.series import series_batch
from quorum.importers.files.settings import ImportSettings, MissingOptionError, check_options
from quorum.importers.files.statements import with_dates_down, without_totals
from quorum.importers.files.text_columns import has_texts
from quorum.importers.files.text_files import read_texts
from quorum.importers.files.vendors import vendor_of
from quorum.importers.files.versions import Source
from quorum.importers.files.workbooks import Sheet
from quorum.importers.instruments.evidence import ImportEvidence
from quorum.importers.merging import plain
from quorum.schemas.errors import ArchiveError

HELD_BYTES = 256 << 20
"""Size of the rows that stay in memory between their check and their writing. Files beyond it are read twice."""


def files_below(folder: Path) -> tuple[list[Path], list[Path]]:
    """Return the files below a folder that can be imported, judging by their names, and the other files. Hidden files
    are in neither list.

    Text files that are no tables count as others, and so do links out of the folder. Raises ArchiveError if there
    is nothing to import.
    """
    below = [path for path in sorted(folder.rglob("*")) if path.is_file() and not _is_hidden(path, folder)]
    found = [path for path in below if ENDINGS.search(path.name) and is_inside(folder, path) and not _is_prose(path)]
    found = [path for path in found if not has_reference_prices(path.name)]
    if not found:
        raise ArchiveError(
            f"{folder}: contains no CSV, JSON, Parquet, workbook, zip or raw file; name the files to import"
        )
    return found, sorted(set(below) - set(found))


def _is_prose(path: Path) -> bool:
    if path.suffix.lower() != ".txt":
        return False
    with path.open("rb") as file:
        text = file.read(4_096).replace(b"\0", b"")
    return 3 * len(re.findall(rb"\d", text)) <= len(text)


def _is_hidden(path: Path, folder: Path) -> bool:
    return any(part.startswith((".", "_", "~$")) for part in path.relative_to(folder).parts)


def import_files(
    paths: Sequence[Path],
    root: Path,
    settings: ImportSettings,
    *,
    dry: bool = False,
    progress: Callable[[Path], Progress] = lambda _: lambda _: None,
    warn: Callable[[str], None] = lambda _: None,
) -> Iterator[ImportReport]:
    """Import files into the archive at `root`, and yield a report for each of their sources as it is finished.

    All files of one call are assumed to come from one recorder, whose clock skew is computed over all of them. An empty
    file gets a report without rows. With `dry`, nothing is written. Raises ArchiveError, before anything is
    written, if a file is unreadable, `Vetting` refuses it, or its bars do not continue those of its earlier version.
    `warn` gets a sentence for each option that went unused.
    """
    check_options(settings)
    for path in paths:
        if not path.is_file():
            what = "is a folder; name the files in it" if path.is_dir() else "there is no such file"
            raise ArchiveError(f"{path}: {what}")
    parsed = _with_actions_assigned(_with_skews(paths, root, settings, progress), root, settings)
    yield from _import(paths, parsed, root, settings, warn, dry=dry)


def _import(
    paths: Sequence[Path],
    parsed: Iterable[tuple[Path, list[ImportBatch], int]],
    root: Path,
    settings: ImportSettings,
    warn: Callable[[str], None],
    *,
    dry: bool,
) -> Iterator[ImportReport]:
    """Check and store each file's batches. `parsed` has them with the file's clock skew, in ms."""
    previous = PreviousImports(root, settings)
    vetting = Vetting(settings, previous)
    evidence = ImportEvidence(settings.define)
    room = HELD_BYTES
    held: dict[Path, list[Source]] = {}
    skews_ms: dict[Path, int] = {}
    for path, batches, skew_ms in parsed:
        found = _examined(batches, skew_ms)
        skews_ms[path] = skew_ms
        for batch in batches:
            testify(batch, evidence)
            vetting.add(batch)
        for source in found:
            previous.check_fit(source)
        room -= sum(source.rows.get_total_buffer_size() for source in found)
        if room >= 0 or len(paths) == 1 or _are_nameless_actions(path, batches):
            held[path] = found
    for note in vetting.finish():
        warn(note)
    store = FolderStore(root)
    with nullcontext(read_catalog(store)) if dry or evidence.is_empty else changing_catalog(store) as catalog:
        definitions = evidence.enter(catalog)  # first, so that an interrupt leaves no prices without a definition

    def sources() -> Iterator[Source]:
        for path in paths:
            found = held.pop(path) if path in held else _examined(read_batches(path, root, settings), skews_ms[path])
            yield from found or [Source(_new_report(path, _content(path), root, settings), NO_ROWS, NO_ROWS, NO_ROWS)]

    for report in (report for report, *_ in sources()) if dry else previous.store(sources(), HELD_BYTES):
        yield replace(report, instruments={key: definitions[key].facts for key in report.keys if key in definitions})


def testify(batch: ImportBatch, evidence: ImportEvidence) -> None:
    """Add what an examined source shows about its instruments."""
    if batch.kind not in MARKET_KINDS:
        evidence.add_extra(batch.kind, batch.report.keys)
        return
    batch.used.add("define")
    prices = batch.report.prices
    shown = (assumed if prices == "adjusted" and not batch.vendor.name else read)("the file", prices=prices)
    if batch.table.num_rows:
        clues = {key: each._replace(facts=each.facts | shown) for key, each in batch.clues.items()}
        evidence.add_prices(batch.kind, batch.table, clues)


def _with_skews(
    paths: Sequence[Path], root: Path, settings: ImportSettings, progress: Callable[[Path], Progress]
) -> Iterator[tuple[Path, list[ImportBatch], int]]:
    """Yield each file's batches and the correction of its receive times, in ms.

    Only ticks are recorded precisely enough to compute it. Those with receive times come last, and are read twice.
    """
    latencies = {}
    for path in paths:
        batches = read_batches(path, root, settings)
        ticks = [batch for batch in batches if batch.received and TOPIC_FOLDERS[batch.kind] == "ticks"]
        if ticks and settings.clock_skew_ms == "auto":
            latencies[path] = [latencies_ns(batch) for batch in ticks]
        else:
            yield path, batches, 0 if settings.clock_skew_ms == "auto" else settings.clock_skew_ms
        progress(path)(path.stat().st_size)
    skew_ms = clock_skew_ms([each for found in latencies.values() for each in found])
    for path in latencies:
        yield path, read_batches(path, root, settings), skew_ms


def _with_actions_assigned(
    parsed: Iterable[tuple[Path, list[ImportBatch], int]], root: Path, settings: ImportSettings
) -> Iterator[tuple[Path, list[ImportBatch], int]]:
    """Yield the parsed files, and last those with corporate actions that name no instrument, such as splits.csv.

    Such a file is read again as belonging to the only instrument with prices: in this import, or else in the archive.
    Raises MissingOptionError if there are several.
    """
    priced = set[str]()
    nameless = []
    for path, batches, skew_ms in parsed:
        if not settings.instrument and _are_nameless_actions(path, batches):
            nameless.append((path, batches, skew_ms))
            continue
        yield path, batches, skew_ms

        # A report has its keys only now, after the caller has examined the batch.
        priced.update(key for batch in batches if batch.kind in MARKET_KINDS for key in batch.report.keys)

    if nameless and not priced:
        priced.update(read_catalog(FolderStore(root)).definitions)
    keys = tuple(sorted(priced))
    for path, batches, skew_ms in nameless:
        if len(keys) > 1:
            problem = f"{path}: does not say whose corporate actions it has, so import it alone"
            raise MissingOptionError(problem, "instrument", f"{keys[0]}, {keys[1]} or another", keys)
        assigned = read_batches(path, root, replace(settings, instrument=keys[0])) if keys else batches
        yield path, assigned, skew_ms


def _are_nameless_actions(path: Path, batches: list[ImportBatch]) -> bool:
    """Return whether a file has only corporate actions, and neither its rows nor its name say whose."""
    has_only_actions = bool(batches) and all(batch.kind == "actions" and not batch.has_symbols for batch in batches)
    return has_only_actions and not is_lean_actions(path) and not named_symbol(batches[0].report.source)


def _examined(batches: list[ImportBatch], skew_ms: int) -> list[Source]:
    sources = [examined(shifted(batch, skew_ms)) for batch in batches]
    for batch, source in zip(batches, sources, strict=True):
        measure_instruments(batch)
        batch.report.examples = example_rows(batch.kind, source.rows)
    if batches:
        reading = shared_reading([batch.reading for batch in batches])
        for batch in batches:
            batch.report.stated_kind = "" if reading.kind == "auto" else reading.kind
            batch.report.options = batch.settings.command_words(reading)
    return sources


def examined(batch: ImportBatch) -> Source:
    """Return a batch's valid rows in the archive's columns, and the corporate actions that it tells."""
    rows = plain(batch.kind, examine(batch))
    told = plain("actions", actions_of(batch))
    actions = told[:0] if batch.kind == "actions" else told
    return Source(batch.report, rows, actions, plain("actions", opening_dividends(batch)))


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise ArchiveError(f"{path}: cannot be read: {error.strerror or error}") from None


def _new_report(path: Path, content: bytes, root: Path, settings: ImportSettings) -> ImportReport:
    place = Path(os.path.relpath(path, root)).as_posix()
    return ImportReport(source=path.name, path=place, source_sha256=sha256(content).hexdigest(), kind=settings.kind)


def read_batches(path: Path, root: Path, settings: ImportSettings) -> list[ImportBatch]:
    """Parse a file into batches of rows, at least one for each file in a zip.

    Writes nothing. Raises ArchiveError, which names the file.
    """
    named = replace(settings, instrument=settings.instrument.replace("{file}", path.name.partition(".")[0]))
    content = _content(path)
    whole = _new_report(path, content, root, settings)
    batches: list[ImportBatch] = []
    try:
        found = list(members(path, content))
        size = 0
        for name, data in found:
            report = whole.sibling(f"{path.name}/{printable(name)}" if len(found) > 1 else path.name)
            new = list(_batches(path, name, data, ImportBatch(named, report)))
            batches += new
            if len(found) > 1:  # each member may be packed itself, and stay just within the limit
                size = size + sum(batch.table.nbytes for batch in new)
                check_unpacked(path, size, len(content))
        for batch in batches:
            batch.used.add("clock_skew_ms" if batch.received else "delay_ms")
            if settings.kind not in ("auto", topic := TOPIC_FOLDERS[batch.kind]):
                raise ArchiveError(f"contains {batch.kind}, not {settings.kind}; import them as {topic}")  # noqa: TRY301
            batch.propose(kind=topic, encoding=batch.report.encoding)
    except ArchiveError as error:
        error.in_file(path)
        raise
    except (*UNREADABLE, pa.ArrowException) as error:
        raise ArchiveError(f"{path}: cannot be read: {printable(str(error))}") from None
    return batches


def _batches(path: Path, member: str, data: bytes | Sheet, batch: ImportBatch) -> Iterator[ImportBatch]:
    """Recognize the content of a file, and yield one batch for each kind of event in it."""
    if isinstance(data, bytes) and is_recording(data):
        yield from read_binance(data, batch.settings, batch.report)
        return
    table = read_table(data, path, batch.report, batch.settings.encoding)
    report = batch.report
    batch.remarks = remarks_of(table)
    table = without_totals(with_dates_down(without_placeholders(table, report), batch), batch)
    if not table.num_rows and not report.dropped:
        return
    if is_lean_actions(path):
        yield filled(batch, lean_actions(path, batch))
        return
    batch.vendor = vendor_of(member, table)
    if has_texts(table, batch.settings):
        yield read_texts(table, batch)
        return
    if has_reference_prices(path.name) and not batch.settings.instrument:
        raise ArchiveError(
            "has mark or index prices, at which nobody trades; leave it out, or name it with --instrument"
        )
    if has_funding_candles(path.name) and (rates := {"open", "2"} & set(table.column_names)):
        table = pa.table({"date": table[0], "rate": table[rates.pop()], ROW: table[ROW]})
        batch.is_reshaped = True
    batch.told = of_file(path, table, batch)
    picked = pick_lean(path, member, table, batch) if is_lean(path, table) else pick(table, batch)
    if batch.kind == "actions":
        yield filled(batch, listed_actions(picked, batch))
    elif batch.kind == "series":
        yield series_batch(picked, batch)
    else:
        report.format += f" from {batch.vendor.name}" if batch.vendor.name else ""
        yield market_batch(picked, batch)
