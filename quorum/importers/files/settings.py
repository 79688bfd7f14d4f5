"""Options of an import."""

import re
from collections.abc import Container, Sequence
from itertools import chain

import msgspec

from quorum.archive.import_report import ImportReport
from quorum.archive.local_times import split_zone
from quorum.connectors.external_data import utc
from quorum.display.idle_options import IdleOption
from quorum.importers.files.reading import INTERVAL_UNITS_NS, Reading
from quorum.schemas.base import NS_PER_DAY, base_of
from quorum.schemas.errors import ArchiveError
from quorum.schemas.fields import MAX_NAME_CHARS, UNPRINTABLE_IN_NAME

MAX_INTERVAL_NS = 366 * NS_PER_DAY
_INTERVAL = re.compile(r"(\d+)(s|m|h|d)")
_OPTIONAL = {
    "instrument": ("--instrument", "market data, while --key names the subject of texts"),
    "define": ("--define", "prices"),
    "key": ("--key", "texts, while --instrument names market data"),
    "source": ("--source", "texts that name no author or publisher"),
    "symbol": ("--symbol", "files with a column of symbols, which --map symbol=COLUMN can name"),
    "mapping": ("--map", "tables"),
    "time_format": ("--time-format", "times that are text"),
    "time_is": ("--time-is", "series with dates, and bars except daily ones that have only a date"),
    "decimal": ("--decimal", "prices and sizes that are text with a point or a comma"),
    "tz": ("--tz", "times of day without a zone, not for Unix times or the dates of bars"),
    "interval_ns": ("--interval", "bars"),
    "clock_skew_ms": ("--clock-skew", "files with receive times"),
    "delay_ms": ("--delay-ms", "files without receive times"),
    "keep_suspicious": ("--keep-suspicious", "LEAN's ticks"),
}
"""Settings that only some files need, with their option and what it is for."""
OTHER_ZONE = "other zone"
"""Among the settings that a reader has used, the mark that the file's times are in another zone than `tz`."""


class ImportSettings(Reading, frozen=True, kw_only=True):
    """The options of an import: what the user has stated of the reading, and which rows to store under which names."""

    instrument: str = ""
    """Key of market rows; the default is `{symbol}@file`. `{symbol}` is replaced by the symbol in the file or its name,
    and `{file}` by its name up to the first dot.
    """
    define: dict[str, str] = msgspec.field(default_factory=dict)
    """Facts about the instruments, by name; see `instruments.definition`."""
    key: str = ""
    """Key of texts; the default is each row's own symbol."""
    source: str = ""
    """Author or publisher of texts that name none."""
    symbol: str = ""
    """Symbols to import from a file with several, separated by commas; `*` takes all of them as one."""
    may_assume_utc: bool = False
    """Whether times whose zone nothing shows are taken as UTC. The caller then asks wherever that decides a figure."""
    keep_suspicious: bool = False
    max_lost_pct: float = 1.0
    """Largest share of a source's rows that may be lost; see `Report.losses`."""
    is_own_file: bool = True
    """Whether the user has the rows in a file, so that a message may name a row's place in it."""
    is_download: bool = False
    """Whether the rows were downloaded. A day that the source lacks at present then stays in the archive."""
    force: bool = False
    """Whether to discard all that earlier imports of the same files have stored."""
    start_ns: int | None = None
    """Import only rows observed at or after this time."""
    end_ns: int | None = None
    """Import only rows observed before this time."""

    def command_words(self, reading: Reading) -> list[str]:
        """Return the options of `quorum import` that state a reading, and the rest of these settings."""
        default = ImportSettings()
        values = {
            "--instrument": self.instrument,
            "--symbol": self.symbol,
            "--key": self.key,
            "--source": self.source,
            "--from": "" if self.start_ns is None else utc(self.start_ns),
            "--to": "" if self.end_ns is None else utc(self.end_ns),
            "--max-lost-pct": "" if self.max_lost_pct == default.max_lost_pct else f"{self.max_lost_pct:.15g}",
        }
        options = [
            *reading.options(),
            *((option, value) for option, value in values.items() if value),
            *(("--define", f"{fact}={value}") for fact, value in self.define.items()),
        ]
        return [*chain.from_iterable(options), *["--keep-suspicious"] * self.keep_suspicious]


class MissingOptionError(ArchiveError):
    """An import needs an option for something that the file does not reveal.

    In a terminal, the user is asked for it.
    """

    def __init__(self, problem: str, field: str, examples: str, choices: tuple[str, ...] = ()) -> None:
        """`field` is that of `ImportSettings`. `examples` are possible values in words, and `choices` all of them."""
        option = _OPTIONAL[field][0]
        remedy = f"set {option} {examples}" if field == "mapping" else f"set {option}: {examples}"
        super().__init__(f"{problem}; {remedy}", problem=problem, option=option.removeprefix("--"), examples=examples)
        self.field = field
        self.examples = examples
        self.choices = choices
        self.option = option


def missing_column(problem: str, column: str, remedy: str = "name it with") -> ArchiveError:
    """Return the error for a table in which the importer finds nothing to read as `column`, which is its own name."""
    message = f"{problem}; {remedy} --map {column}=COLUMN"
    return ArchiveError(message, code="missing_column", problem=problem, column=column)


def wrong_mapping(column: str, problem: str, mapped_to: str = "") -> ArchiveError:
    """Return the error for an entry of `--map`."""
    entry = f"{column}={mapped_to}" if mapped_to else column
    return ArchiveError(f"--map {entry}: {problem}", code="wrong_option", problem=problem, option="map", given=entry)


def check_options(settings: ImportSettings) -> None:
    """Raise ArchiveError for an unknown time zone, or a decimal mark, delay or format of times that cannot be used."""
    split_zone(settings.tz or "UTC")
    if settings.decimal not in ("", ".", ","):  # an answer at the terminal may be anything
        raise ArchiveError("--decimal: write a point or a comma")
    if (settings.delay_ms or 0) < 0:
        raise ArchiveError("--delay-ms: write 0 or more")
    if "%Z" in settings.time_format:
        raise ArchiveError("--time-format: a zone's name (%Z) is ambiguous; write it out in the format, and set --tz")
    if "%f" in settings.time_format:
        raise ArchiveError("--time-format: fractions of a second (%f) cannot be read; write them out, as in %S.000")
    if "%p" in settings.time_format and "%H" in settings.time_format:
        raise ArchiveError("--time-format: %H ignores AM and PM; write %I for the hour")


def idle_options(settings: ImportSettings, used: Container[str], reports: Sequence[ImportReport]) -> list[IdleOption]:
    """Return the options that were set, but that no file's reader has used, and that the files do not confirm."""
    default = ImportSettings(kind=settings.kind)
    kinds = {report.kind for report in reports}
    subjects = {base_of(key) for report in reports for key in report.keys}
    is_confirmed = {
        "instrument": subjects == {base_of(settings.instrument)},
        "key": subjects == {base_of(settings.key)},
        "symbol": subjects == set(map(base_of, settings.symbol.split(","))),
    }

    # Without these, rows would be stored under another name, be taken from other columns, or be known too early.
    is_counted_on = {
        "instrument": True,
        "key": True,
        "symbol": settings.symbol != "*",
        "mapping": True,
        "delay_ms": bool(settings.delay_ms),
        "define": not kinds.isdisjoint(("funding", "actions")),
        "interval_ns": "series" in kinds,
        "time_is": "series" in kinds,
        "tz": OTHER_ZONE in used,
    }
    idle = []
    for field, (option, purpose) in _OPTIONAL.items():
        if field not in used and getattr(settings, field) != getattr(default, field) and not is_confirmed.get(field):
            idle.append(IdleOption(option, f"is only for {purpose}", is_counted_on.get(field, False)))
    return idle


def parse_interval(text: str) -> int:
    """Convert `1m`, `15s`, `4h` or `1d` to ns. Raises ArchiveError."""
    found = _INTERVAL.fullmatch(text)
    if not found or not int(found[1]):
        raise ArchiveError(f"--interval {text}: write a number and a unit (s, m, h or d), such as 1m")
    length_ns = int(found[1]) * INTERVAL_UNITS_NS[found[2]]
    if length_ns > MAX_INTERVAL_NS:
        raise ArchiveError(f"--interval {text}: a bar can be at most {MAX_INTERVAL_NS // NS_PER_DAY} days long")
    return length_ns


def check_key(name: str, option: str) -> str:
    """Return `name` unchanged if it is a valid event key. Otherwise raise ArchiveError, which names the `option`."""
    if not name or len(name) > MAX_NAME_CHARS or re.search(UNPRINTABLE_IN_NAME, name) or name != name.strip():
        problem = f"must be a name of 1 to {MAX_NAME_CHARS} printable characters"
        facts = {"problem": problem, "option": option.removeprefix("--"), "given": repr(name)}
        raise ArchiveError(f"{option} {name!r}: {problem}", code="wrong_option", **facts)
    return name


def check_instrument(name: str) -> str:
    """Return the instrument unchanged. Raises ArchiveError unless it has the form `SYMBOL@venue`."""
    symbol, at, venue = name.partition("@")
    if not (symbol and at and venue):
        raise ArchiveError(f"--instrument {name or '(none)'}: write SYMBOL@venue, as in BTC/USD@bitfinex")
    return check_key(name, "--instrument")
