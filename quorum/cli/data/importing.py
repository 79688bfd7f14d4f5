"""`quorum import`: imports market data and texts from other formats into an archive, and reports faults in them."""

import os
import shlex
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, cast

import msgspec
import typer

from quorum.cli.data.check import describe_gaps, mixed_lengths
from quorum.cli.data.definitions import Define, print_definitions, stated_values
from quorum.cli.options import Yes, ignore_options, pairs, refuse_options
from quorum.cli.printing import interruptible, print_table, say, tell, warn
from quorum.display import formats
from quorum.runs.time_span import parse_time
from quorum.runtime.job_records import Imported, send
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from quorum.archive.import_report import ExampleRow, ImportReport
    from quorum.importers.files.reading import Kind
    from quorum.importers.files.settings import ImportSettings

MAX_TABLES = 3
"""Maximum number of files whose reports are printed in full; with more files, each gets one line."""
MAX_NAMED = 5
MAX_COLUMNS = 50
"""Number of left-out columns that are printed. The stored report has all."""


EXAMPLES = """
\b
Files and folders, as brokers and data vendors export them:
  quorum import AAPL.csv BTCUSDT-1m-2025-01.zip prices

\b
With names of your own, and with what a file does not tell:
  quorum import prices --instrument "{symbol}/USD@us" --into stocks
  quorum import EURUSD_H1.csv --instrument EUR/USD@oanda --tz America/New_York+7
  quorum import toyota.csv --define exchange=XTKS --define lot_size=100

\b
Texts; use --check to see the report without writing anything:
  quorum import tweets.jsonl.gz --key BTC --source some_account --check

\b
Filings, reports and playbooks:
  quorum import documents 10-K.htm --key AAPL --known-at 2024-11-01T06:01-04:00
"""
KINDS = ("bars", "ticks", "funding", "actions", "series", "tweets", "news", "documents")
Paths = Annotated[
    list[Path], typer.Argument(help=f"Files or folders. A first word may say what they contain: {', '.join(KINDS)}.")
]
InstrumentId = Annotated[
    str,
    typer.Option(
        help="Id of the instrument, as SYMBOL@venue. {symbol} stands for the symbol that was found, and {file}"
        " for the file's name. Default: {symbol}@file."
    ),
]
Maps = Annotated[
    list[str] | None,
    typer.Option(
        "--map",
        help="Say which column holds a field, by the column's name or number, as in close=Last, or that none does,"
        " as in volume=. Repeatable.",
    ),
]
ClockSkew = Annotated[
    str,
    typer.Option(
        help="Milliseconds to add to the receive times, if the recording machine's clock was behind. `auto`"
        " estimates that from the data."
    ),
]
_OF_DOCUMENTS = {"paths", "into", "key", "source", "known_at", "embeddings", "check", "yes"}


def import_(
    ctx: typer.Context,
    paths: Paths,
    into: Annotated[Path, typer.Option(help="Folder of the archive. It is created if necessary.")] = Path("archive"),
    instrument: InstrumentId = "",
    define: Define = None,
    maps: Maps = None,
    interval: Annotated[str, typer.Option(help="Bar length, such as 15s, 1m, 4h or 1d.")] = "",
    time_is: Annotated[
        Literal["auto", "open", "close"],
        typer.Option(help="Whether a timestamp marks the start or the end of its bar or period."),
    ] = "auto",
    time_format: Annotated[
        str, typer.Option(help="Format of unusual or ambiguous timestamps, such as '%m/%d/%Y %H:%M'.")
    ] = "",
    tz: Annotated[
        str, typer.Option(help="Time zone of timestamps that state none, such as America/New_York or UTC+2.")
    ] = "",
    key: Annotated[
        str,
        typer.Option(
            help="What the texts are about, such as BTC. Default: their own symbols, or else the whole market."
        ),
    ] = "",
    source: Annotated[str, typer.Option(help="Author or publisher to record for texts that name none.")] = "",
    known_at: Annotated[
        str, typer.Option(help="When the documents became public, such as 2025-01-31T16:30-05:00.")
    ] = "",
    embeddings: Annotated[
        Literal["minilm", "titan"] | None,
        typer.Option(help="For documents: the embedding model with which they are searched."),
    ] = None,
    symbol: Annotated[
        str, typer.Option(help="Import only these symbols from a file that has several, as in FB,META.")
    ] = "",
    decimal: Annotated[
        Literal[".", ","] | None, typer.Option(help="The decimal mark, if a number such as 1,234 is ambiguous.")
    ] = None,
    encoding: Annotated[
        str, typer.Option(help="Character encoding, such as gbk or cp1251, if the report shows a wrong one.")
    ] = "",
    clock_skew: ClockSkew = "auto",
    delay_ms: Annotated[
        int | None,
        typer.Option(
            help="Milliseconds from an event until you could know it, if the file has no receive times.", min=0
        ),
    ] = None,
    keep_suspicious: Annotated[
        bool,
        typer.Option(
            "--keep-suspicious", help="Keep the trades that data in QuantConnect's LEAN format marks as suspicious."
        ),
    ] = False,
    start: Annotated[
        str | None, typer.Option("--from", help="Import only data from this time on, in UTC, such as 2017-03-01.")
    ] = None,
    end: Annotated[str | None, typer.Option("--to", help="Import only data before this time, in UTC.")] = None,
    max_lost_pct: Annotated[
        float,
        typer.Option(help="Refuse a file if more than this percentage of its rows would be dropped.", min=0, max=100),
    ] = 1.0,
    force: Annotated[
        bool, typer.Option("--force", help="Discard all that earlier imports of these files have stored.")
    ] = False,
    check: Annotated[bool, typer.Option("--check", help="Print the report, but write nothing.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print each report as a line of JSON.")] = False,
    yes: Yes = False,
) -> None:
    """Import market data or texts, and report faults in them.

    The command converts your files into an archive, the folder from which backtests read. It recognizes the format, and
    asks about anything that a file leaves open. It also prints and stores each instrument's definition, such as its
    currency and exchange. Use --define to correct that.

    A report shows three stored rows with the time at which each is known, and the command that states how the file was
    read. To correct the reading, change that command. The report also counts dropped rows, duplicates, gaps, outliers
    and clock skew, and is saved as JSON in the archive's folder `_reports`.

    A new version of a file replaces only the period that it covers, and earlier rows before and after it stay. Empty
    files are skipped. All files in one command should come from the same source. Nothing is written if a file is
    unreadable, would lose too many rows, would mix symbols or scales of prices, or if an option contradicts the files.
    An option that they do not need is named as unused.
    """
    from quorum.importers.files.settings import ImportSettings, parse_interval

    has_kind = len(paths) > 1 and str(paths[0]) in KINDS
    settings = ImportSettings(
        kind=cast("Kind", str(paths[0])) if has_kind else "auto",
        instrument=instrument,
        define=stated_values(define),
        key=key,
        source=source,
        symbol=symbol,
        mapping=_mapping(maps),
        time_format=time_format,
        time_is=time_is,
        decimal=decimal or "",
        encoding=encoding,
        tz=tz,
        interval_ns=parse_interval(interval) if interval else 0,
        clock_skew_ms=_skew(clock_skew),
        delay_ms=delay_ms,
        keep_suspicious=keep_suspicious,
        max_lost_pct=max_lost_pct,
        force=force,
        start_ns=parse_time(start),
        end_ns=parse_time(end),
    )
    if has_kind and str(paths[0]) == "documents":
        from quorum.cli.data.documents import import_documents

        refuse_options(ctx, "documents", "instrument", "symbol", "maps", "tz", "delay_ms", "start", "end")
        ignore_options(ctx, "documents", *ctx.params.keys() - _OF_DOCUMENTS)
        return import_documents(paths[1:], into, (known_at, key, source), embeddings, dry=check, yes=yes)
    refuse_options(ctx, "anything but `quorum import documents FILE`", "known_at")
    ignore_options(ctx, "anything but `quorum import documents FILE`", "embeddings")
    return _asking(partial(import_and_report, _files(paths[has_kind:]), into, dry=check, as_json=as_json), settings)


def _asking(attempt: Callable[[ImportSettings], None], settings: ImportSettings) -> None:
    """Try an import, and on a terminal try again with the answer to what the files do not tell."""
    from msgspec.structs import replace

    from quorum.importers.files.settings import MissingOptionError, parse_interval

    while True:
        try:
            return attempt(settings)
        except MissingOptionError as missing:
            if not sys.stdin.isatty():
                raise
            tell(str(missing))
            if missing.field == "delay_ms":
                settings = replace(settings, delay_ms=typer.prompt(missing.option, type=int, err=True))
                continue
            answer = typer.prompt(missing.option, err=True).strip()
            if missing.field == "mapping":
                settings = replace(settings, mapping=settings.mapping | _mapping([answer]))
            elif missing.field == "interval_ns":
                settings = replace(settings, interval_ns=parse_interval(answer))
            else:
                settings = replace(settings, **{missing.field: answer})


def _mapping(entries: list[str] | None) -> dict[str, str]:
    return {ours.strip(): theirs for ours, theirs in pairs("--map", entries, "OURS=THEIRS", ".*").items()}


def import_and_report(files: list[Path], into: Path, settings: ImportSettings, *, dry: bool, as_json: bool) -> None:
    """Import the files, and print each report as it is ready."""
    from quorum.archive.import_report import findings_in_words
    from quorum.importers.files.run import import_files

    reports: list[ImportReport] = []
    with interruptible("files reported above are completely imported"), _progress(files) as progress:
        for report in import_files(files, into, settings, dry=dry, progress=progress, warn=warn):
            reports.append(report)
            findings = findings_in_words(report.kind, report.losses, report.widened)
            send(_record_of(report, findings))
            if as_json:
                say(msgspec.json.encode(report).decode())
            elif len(files) > MAX_TABLES or not report.rows_read:
                say(_line(report), *(f"  {x}" for x in findings))
            else:
                print_table((), _rows(report), f"{report.source}: {report.kind}")
                if report.examples:
                    print_table(("key", "time", "stored", "known at"), map(_example_cells, report.examples))
                say("read as:", f"  {_command(report, into)}", _fate(report, into, dry=dry))
            if report.rows_read and not report.rows_kept and not report.rows_outside:
                raise ArchiveError(f"{report.source}: contains no valid rows; nothing was written")
    warn(*_warnings(reports), *_mixed_lengths(reports, into), *_unpriced(reports, into))
    if len(files) > MAX_TABLES and not as_json:
        for note, count in Counter(note for report in reports for note in _remarks(report)).most_common(2 * MAX_NAMED):
            say(f"note on {count:,} of the files: {note}")
        readings = Counter(shlex.join(report.options) for report in reports if report.options)
        for options, count in readings.most_common(MAX_NAMED):
            say(f"{count:,} of the files were read with: {options}")
        say(_sum(reports, into, dry=dry))
    if not as_json:
        print_definitions({key: facts for report in reports for key, facts in (report.instruments or {}).items()})


def _files(paths: list[Path]) -> list[Path]:
    """Return the files to import, including those in folders, and print which files there are skipped."""
    from quorum.importers.files.run import files_below

    files: list[Path] = []
    for path in paths:
        if not path.is_dir():
            files.append(path)
            continue
        found, others = files_below(path)
        files += found
        if others:
            tell(f"{path}: skipped by name: {_shortened([str(each) for each in others])}")
    return files


def _warnings(reports: list[ImportReport]) -> Iterator[str]:
    """Yield warnings that follow only from all files together. Raises ArchiveError if all are empty."""
    empty = [report.source for report in reports if not report.rows_read and report.kind != "actions"]
    if empty and len(empty) == len(reports):
        raise ArchiveError(f"{_shortened(empty)}: no data found; nothing was written")
    if empty:
        yield f"{len(empty):,} of {len(reports):,} files are empty and were skipped: {_shortened(empty)}"
    bars = [report for report in reports if report.kind == "bars" and report.rows_kept]
    bars.sort(key=lambda report: (report.keys, report.first))
    lengths = {report.gaps.unit: report.source for report in bars if report.gaps}
    if len(lengths) > 1:
        listed = ", ".join(f"{unit} ({source})" for unit, source in sorted(lengths.items()))
        yield f"the files contain bars of several lengths: {listed}; if all should have the same length, set --interval"
    for one, next_ in pairwise(bars):
        if next_.first <= one.last and next_.keys == one.keys:
            yield (
                f"{one.source} and {next_.source} both contain {one.keys[0]} at {next_.first}; if each file has its own"
                " instrument, name it after the file: --instrument '{file}/USD@venue'"
            )
            return


def _mixed_lengths(reports: list[ImportReport], into: Path) -> Iterator[str]:
    """Yield a warning for each imported instrument that now has bars of several lengths in the archive."""
    from quorum.importers.files.previous_imports import PreviousImports

    keys = {key for report in reports if report.kind == "bars" and report.files for key in report.keys}
    if keys:
        yield from mixed_lengths(each for each in PreviousImports(into).bar_lengths() if each[0] in keys)


def _unpriced(reports: list[ImportReport], into: Path) -> Iterator[str]:
    """Yield a warning if funding rates or corporate actions are stored under other names than all prices."""
    from quorum.books.definitions import definitions_in

    for report in reports:
        if report.kind in ("funding", "actions") and report.files:
            priced = definitions_in(str(into))
            if priced and priced.keys().isdisjoint(report.keys):
                yield (
                    f"{report.source} is about {_shortened(report.keys)}, but the prices so far are of"
                    f" {_shortened(list(priced))}; if it belongs to those, import it with their name as --instrument"
                )


def _shortened(names: list[str], most: int = MAX_NAMED) -> str:
    return ", ".join(names[:most]) + (f" and {len(names) - most:,} more" if len(names) > most else "")


def _skew(text: str) -> int | Literal["auto"]:
    if text == "auto":
        return "auto"
    if text == "none":
        return 0
    try:
        return int(text)
    except ValueError:
        raise ArchiveError(f"--clock-skew {text}: write auto, none or whole milliseconds") from None


@contextmanager
def _progress(paths: list[Path]) -> Iterator[Callable[[Path], Callable[[int], None]]]:
    """Draw a progress bar of bytes read, and yield a function that returns a file's progress callback."""
    from quorum.display.console import ProgressBar

    with ProgressBar() as bar:
        total = sum(path.stat().st_size for path in paths if path.is_file())
        task = bar.add_task("", total=total)

        def of(path: Path) -> Callable[[int], None]:
            bar.update(task, description=path.name)
            return lambda count: bar.update(task, advance=count)

        yield of


def _line(report: ImportReport) -> str:
    """Return the report of one file as a single line."""
    from quorum.connectors.external_data import printable

    if not report.rows_read:
        return f"{printable(report.source)}: {'no corporate actions' if report.kind == 'actions' else 'empty'}, skipped"
    outside = f", {report.rows_outside:,} outside the requested time" if report.rows_outside else ""
    total = report.rows_read + report.copies
    rows = f"{report.rows_kept:,} of {total:,} rows kept, {report.rows_dropped:,} dropped{outside}"
    return f"{printable(report.source)}: {_recognized(report)}; {rows}, {report.first} to {report.last}"


def _record_of(report: ImportReport, findings: list[str]) -> Imported:
    content = _recognized(report) if report.rows_read else "empty"
    examples = (f"{row.content} is known at {row.known_at}" for row in report.examples[:1])
    notes = [*findings, *_remarks(report), *examples]
    return Imported(report.source, content, report.rows_kept, report.rows_dropped, report.first, report.last, notes)


def _remarks(report: ImportReport) -> list[str]:
    left_out = [f"columns left out: {_left_out(report)}"] if report.left_out else []
    return [*left_out, *report.notes]


def _left_out(report: ImportReport) -> str:
    return _shortened(report.left_out, MAX_COLUMNS)


def _example_cells(row: ExampleRow) -> tuple[str, ...]:
    return row.key, row.time, row.content, row.known_at


def _command(report: ImportReport, into: Path) -> str:
    """Return the command that reads a source's file as this import did, quoted for a shell."""
    file = os.path.normpath(into / report.path)
    file = f"./{file}" if file.startswith("-") else file
    words = ["quorum", "import", *filter(None, [report.stated_kind]), file, "--into", str(into), *report.options]
    return "".join(letter if letter.isprintable() else "?" for letter in shlex.join(words))


def _recognized(report: ImportReport) -> str:
    length = f" of {formats.span(report.interval_ns)}" if report.interval_ns else ""
    return f"{report.format} with {report.kind}{length}: {_shortened(report.keys)}"


def _sum(reports: list[ImportReport], into: Path, *, dry: bool) -> str:
    """Return one line that sums up the reports of many files."""
    imported, dropped = (sum(getattr(report, name) for report in reports) for name in ("rows_kept", "rows_dropped"))
    where = "nothing was written" if dry else f"`quorum data check {into}` finds gaps between the files"
    return f"{len(reports):,} sources: {imported:,} rows kept, {dropped:,} dropped; {where}"


def _fate(report: ImportReport, into: Path, *, dry: bool) -> str:
    if dry or not report.rows_kept:
        return f"{'checked only' if dry else 'no rows were kept'}: nothing was written"
    return f"{report.files:,} {'file' if report.files == 1 else 'files'} in {into}"


def _unused_parts(report: ImportReport) -> Iterator[tuple[str, str]]:
    """Yield the columns that were left out, and what the lines hold unless that is only the header and the rows."""
    if report.left_out:
        yield "left out", _left_out(report)
    if report.lines.keys() - {"rows", "header"}:
        counts = ", ".join(f"{count:,} {what}" for what, count in report.lines.items())
        yield "lines", f"{sum(report.lines.values()):,}: {counts}"


def _rows(report: ImportReport) -> Iterator[tuple[str, str]]:
    from quorum.archive.import_report import WIDENED

    yield "recognized", _recognized(report)
    outside = f", {report.rows_outside:,} outside the requested time" if report.rows_outside else ""
    copies = f", {report.copies:,} added for further symbols" if report.copies else ""
    yield from _unused_parts(report)
    yield (
        "rows",
        f"{report.rows_read:,} read{copies}, {report.rows_kept:,} kept, {report.rows_dropped:,} dropped{outside}",
    )
    for reason, dropped in report.dropped.items():
        yield "dropped", f"{dropped.rows:,}: {reason} ({dropped.example})"
    if report.widened:
        yield "repaired", f"{report.widened.rows:,}: {WIDENED} ({report.widened.example})"
    yield "span", f"{report.first} to {report.last}"
    if report.actions:
        yield "actions", ", ".join(f"{kind} {count:,}" for kind, count in report.actions.items())
    if report.out_of_order:
        yield "out of order", f"{report.out_of_order:,} rows were not in time order and have been sorted"
    if report.gaps:
        closed = " (including any holidays and closed hours)" if report.interval_ns and report.gaps.holes else ""
        yield "gaps", describe_gaps(report.gaps) + closed
    yield "longest pause", f"{formats.span(report.longest_pause_s * NS_PER_S)}, after {report.longest_pause_at}"
    if outliers := report.outliers:
        moves = f"{outliers.rows:,} moves beyond 10 robust sigmas ({outliers.sigma_pct:g} % each), kept"
        yield "outliers", f"{moves}; largest {outliers.largest_pct:+g} % at {outliers.largest_at}"
        if outliers.spikes:
            yield "spikes", f"{outliers.spikes:,} single bars far from both neighbors, first at {outliers.spike_at}"
    if report.clock_skew_ms:
        yield "clock skew", f"{report.clock_skew_ms:,} ms added to the receive times"
    for note in report.notes:
        yield "note", note
