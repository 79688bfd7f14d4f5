"""The result of an import: counts with an example each. It is printed, and stored as JSON in the archive."""

from collections.abc import Mapping
from typing import Literal

import msgspec

from quorum.archive.instrument_definition import Facts
from quorum.connectors.external_data import printable

DUPLICATE = "exact duplicate of an earlier row"
CONFLICT = "same id as another row but other values"
MINOR = "a second bar of the same time with little volume, as from an exchange's odd lots"
SUSPICIOUS = "flagged as suspicious by the source (--keep-suspicious keeps them)"
BLANK = "prices are blank, as when nobody traded"
PLACEHOLDER = "the row has only placeholders, such as null"
NO_TEXT = "the row has no text"
WIDENED = "the open or close lies outside low to high, so the range was widened to include it"
NAMED_BARS = 5
"""Number of bars that a finding names."""
Adjustment = Literal["", "raw", "unadjusted", "adjusted"]
Unmodeled = Literal[
    "dividends",
    "splits",
    "calm gaps",
    "negative prices",
    "unchecked",
    "doubtful",
    "only closes",
    "some closes",
    "jumps",
    "ex-rights",
    "raw",
]
"""Some count even without times: `dividends` says that all others are known, `jumps` that the splits are known,
`only closes` that no bar has a range, and `raw` that the prices include no dividends. `splits` are gaps by a split's
ratio where two versions of a file join. Only earlier releases noted `calm gaps`.
"""


class RowFinding(msgspec.Struct):
    """Rows that were dropped or repaired for one reason."""

    rows: int
    example: str
    """The first of them, or the first few bars."""


class Gaps(msgspec.Struct, frozen=True):
    """Gaps in a sequence that should be continuous, such as minutes without a bar or missing trade ids."""

    unit: str
    holes: int
    missing: int
    """Total number of missing units."""
    longest: int
    """Number of missing units in the longest gap."""
    longest_at: str


class Outliers(msgspec.Struct, frozen=True):
    """Moves between successive rows of more than ten robust standard deviations. The rows are kept."""

    rows: int
    sigma_pct: float
    """1.4826 times the median of the absolute nonzero moves, which equals sigma for a normal distribution."""
    largest_pct: float
    largest_at: str
    spikes: int = 0
    """Number of bars whose move is far beyond the usual ones and reverted at once; see `archive.price_faults`."""
    spike_at: str = ""
    """Time of the first spike."""


class ExampleRow(msgspec.Struct, frozen=True):
    """A stored row, for the user to compare with the file. Times are in UTC."""

    key: str
    time: str
    content: str
    known_at: str


class ImportReport(msgspec.Struct, kw_only=True):
    """The report on importing one kind of data from one source: rows read, rows dropped, gaps and outliers."""

    source: str
    path: str = ""
    """Relative to the archive. A later import from the same path is a new version of this source."""
    source_sha256: str = ""
    stored_as: str = ""
    """The name that the source has kept from its first version, if it has rows of several imports."""
    newest: dict[str, tuple[int, int]] = {}
    """If it has rows of several versions: the periods that came from the newest one; see `merging.periods_of`."""
    format: str = ""
    """What the file was recognized as."""
    kind: str
    keys: list[str] = []
    symbol: str = ""
    """What the source itself calls the instrument, if it names one."""
    separator: str = ""
    """That of a CSV file."""
    encoding: str = ""
    """That of a text file, unless it is UTF-8."""
    stated_kind: str = ""
    options: list[str] = []
    """The first word and the options with which `quorum import` would read the file alike, as far as it has options."""
    left_out: list[str] = []
    """The columns that have values, and were not used."""
    examples: list[ExampleRow] = []
    lines: dict[str, int] = {}
    """Number of the lines of a CSV file or a sheet, by what they hold, such as `rows`, `header` or `empty`."""
    rows_read: int = 0
    copies: int = 0
    """Rows added for the further symbols of texts. They are kept or dropped like those that were read."""
    rows_outside: int = 0
    """Rows outside the requested time."""
    rows_kept: int = 0
    interval_ns: int = 0
    """Length of bars; 0 for other kinds."""
    prices: Adjustment = ""
    """If known: `raw` bars are as traded, `unadjusted` list their dividends, `adjusted` include them."""
    actions: dict[str, int] = {}
    """Numbers of corporate actions, by kind."""
    dropped: dict[str, RowFinding] = {}
    widened: RowFinding | None = None
    """Bars that were kept with a wider range."""
    out_of_order: int = 0
    """Number of rows that followed a later one of the same key. They have been sorted."""
    gaps: Gaps | None = None
    longest_pause_s: float = 0.0
    longest_pause_at: str = ""
    outliers: Outliers | None = None
    clock_skew_ms: int = 0
    """Correction added to the receive times."""
    first: str = ""
    last: str = ""
    notes: list[str] = []
    """Assumptions, truncations and skipped data."""
    unmodeled: dict[str, dict[Unmodeled, list[int]]] = {}
    """When the source shows something that the archive cannot hold, by key, in ns. A replay adds it to its caveats."""
    files: int = 0
    instruments: dict[str, Facts] | msgspec.UnsetType = msgspec.UNSET
    """The definitions after the import, by key. A stored report lacks them, because the catalog has them."""

    def sibling(self, source: str) -> ImportReport:
        """Return an empty report for another part of the same file, such as a member of a zip, named `source`."""
        return ImportReport(source=source, path=self.path, source_sha256=self.source_sha256, kind=self.kind)

    def place_of(self, row: int) -> str:
        """Return the place in the source that a value of the column `ROW` stands for."""
        return f"line {row}" if self.format.startswith("CSV") else f"row {row}"

    def drop(self, reason: str, rows: int, *examples: str) -> None:
        """Count dropped rows. The first examples of each reason are kept, truncated and made printable."""
        if rows:
            known = self.dropped.setdefault(reason, RowFinding(0, "; ".join(map(printable, examples))))
            known.rows += rows

    @property
    def rows_dropped(self) -> int:
        """Number of dropped rows for all reasons."""
        return sum(each.rows for each in self.dropped.values())

    @property
    def losses(self) -> dict[str, RowFinding]:
        """Dropped rows by reason, except those that tell nothing: duplicates, blanks and withdrawn trades."""
        return {
            reason: each
            for reason, each in self.dropped.items()
            if reason not in (DUPLICATE, MINOR, BLANK, NO_TEXT, PLACEHOLDER, SUSPICIOUS)
        }


def findings_in_words(kind: str, dropped: Mapping[str, RowFinding], widened: RowFinding | None) -> list[str]:
    """Return a sentence for each reason why rows of a kind were dropped, and one about bars with a wider range."""

    def sentence(finding: RowFinding, fate: str, reason: str) -> str:
        noun = "bar" if kind == "bars" else "row"
        subject = f"1 {noun} was" if finding.rows == 1 else f"{finding.rows:,} {noun}s were"
        return f"{subject} {fate}: {reason} ({finding.example})"

    sentences = [sentence(finding, "dropped", reason) for reason, finding in dropped.items()]
    return [*sentences, sentence(widened, "repaired", WIDENED)] if widened else sentences
