"""What a server knows about a run, a study or a live book without reading its log."""

from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, Literal

import msgspec

from quorum.runs.label import Label
from quorum.runs.log import LogMode

LISTED_METRICS = "total_return_pct", "max_drawdown_pct", "sharpe", "sharpe_standard_error", "trades"


class RunSummary(msgspec.Struct, kw_only=True):
    """The headline figures of `summary.json`."""

    currency: str
    instruments: tuple[str, ...]
    start: str
    end: str
    days: float
    interrupted: bool
    log: LogMode
    end_equity: float
    pessimistic_return_pct: float | None = None
    caveats: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    stopped: dict[str, str | float] | None = None
    metrics: dict[str, float | None] = msgspec.field(default_factory=dict)

    def __post_init__(self) -> None:
        self.metrics = {name: value for name, value in self.metrics.items() if name in LISTED_METRICS}


class StudySummary(msgspec.Struct, frozen=True):
    """A sweep, an experiment or an arena without its rows."""

    kind: str
    significance: str
    candidates: int
    label: Label
    written_at: int
    folder: str
    planned: int = 0
    """For a sweep that has not finished, the number of its combinations; otherwise 0."""


class ServedBook(msgspec.Struct, frozen=True, kw_only=True):
    """One item that the server shows, with its summary: a backtest, a live book, or a set of backtests
    such as a sweep.
    """

    id: str = ""
    kind: Literal["run", "live"]
    name: str
    """Name of the book."""
    folder: Path | None = None
    shown_folder: str = ""
    """The folder as lists and dialogs name it, without the rest of the server's path."""
    written_at: int = 0
    """When its results were written, in ns; 0 if it has none."""
    rule: str = ""
    models: tuple[str, ...] = ()
    summary: RunSummary | None = None
    has_report: bool = False
    study: StudySummary | None = None
    label: Label = Label()
    sections: Mapping[str, Any] = MappingProxyType({})
    """The parts of a run's book by name, without the long lists of instruments and calendars."""

    def __hash__(self) -> int:
        return hash(self.id)
