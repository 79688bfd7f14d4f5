"""Rebuilds a run's figures, tables and report from its proven log, and compares them with the originals."""

from __future__ import annotations

import shutil
from itertools import zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from quorum.replay.audit.log import shown
from quorum.reports.measures.answers import Coverage
from quorum.reports.measures.prices import PriceSampler
from quorum.reports.pages.earnings import with_kept_earnings
from quorum.reports.pages.outputs import finish
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.storage.archive.sources import Input
from quorum.storage.replayed import WarmUp
from quorum.storage.rundir import BOOK, EARNINGS, REPORT, SUMMARY, TRIPS

MADE = (SUMMARY, "trades.csv", TRIPS, "equity.parquet", "prices.parquet")
"""Files that every run with a summary has beside its log."""
OPTIONAL = (REPORT,)
"""Files that are checked if they exist: the report can be turned off."""
_OTHER_VERSION = "; all other files match, so if another version of Quorum wrote this page, move it and audit again"


class RunFacts(msgspec.Struct, kw_only=True):
    """Facts in a run's summary that an audit cannot always establish."""

    coverage: dict[str, Coverage]
    archive: list[Input]
    doubles_dropped: int
    unmodeled: dict[str, dict[str, list[int]]] = {}
    warm_up: WarmUp | None = None
    refused: dict[str, int] = {}
    has_session: bool = False


class Stated(msgspec.Struct, kw_only=True):
    """The part of a summary that an audit needs in advance. Any error in it leads to a difference."""

    interrupted: bool
    run: RunFacts
    timing: dict[str, Any]

    @classmethod
    def read(cls, run_dir: Path) -> Stated | None:
        """Read the summary of a run. Return None if it has none, as after a failure.

        Raises DivergedError if the run has figures but no summary, because the summary must have been removed.
        """
        path = run_dir / SUMMARY
        if not path.is_file():
            left = [name for name in (*MADE, *OPTIONAL) if (run_dir / name).exists()]
            if left:
                raise DivergedError(f"{path}: missing, so {', '.join(left)} cannot be verified")
            return None
        try:
            return msgspec.json.decode(path.read_bytes(), type=cls)
        except UNREADABLE as error:
            raise DivergedError(f"{path}: not a valid summary of a run with a full log: {error}") from None


def check_figures(run_dir: Path, prices: PriceSampler, facts: dict[str, object]) -> tuple[str, ...]:
    """Rebuild a run's files and return their names. Raises DivergedError if one of them differs.

    `facts` are the arguments of `reports.pages.outputs.finish`.
    """
    made = (*MADE, *(name for name in OPTIONAL if (run_dir / name).is_file()))
    with TemporaryDirectory(prefix="quorum-audit-") as folder:
        again = Path(folder)
        shutil.copyfile(run_dir / BOOK, again / BOOK)
        try:
            (again / "log").symlink_to((run_dir / "log").resolve(), target_is_directory=True)
        except OSError:  # on Windows, links need a privilege
            shutil.copytree(run_dir / "log", again / "log")
        prices.write(again / "prices.parquet")
        summary = finish(again, facts, report=REPORT in made)
        if REPORT in made and (run_dir / EARNINGS).is_file():
            page = again / REPORT
            page.write_bytes(with_kept_earnings(page.read_bytes(), run_dir / EARNINGS, summary.log_sha256))
        for name in made:
            if not (run_dir / name).is_file():
                raise DivergedError(f"{run_dir / name}: missing, although the run has a {SUMMARY}")
            difference = _difference(run_dir / name, again / name)
            if difference:
                advice = _OTHER_VERSION if name == REPORT else ""
                raise DivergedError(f"{run_dir / name} does not match the log: {difference}{advice}")
    return made


def _difference(recorded: Path, rebuilt: Path) -> str:
    """Describe the first difference between two files. Return an empty string if they are equal."""
    actual, expected = recorded.read_bytes(), rebuilt.read_bytes()
    if actual == expected:
        return ""
    if recorded.suffix == ".parquet":  # other versions of pyarrow write the same table as different bytes
        return _table_difference(recorded, rebuilt)
    lines = zip_longest(actual.splitlines(), expected.splitlines(), fillvalue=b"")
    for number, (one, other) in enumerate(lines, 1):
        if one != other:
            return f"line {number} is {shown(one, 100)!r} instead of {shown(other, 100)!r}"
    return "its line endings differ"


def _table_difference(recorded: Path, rebuilt: Path) -> str:
    try:
        actual = pq.read_table(recorded)
    except (OSError, pa.ArrowException) as error:
        raise ArchiveError(f"{recorded}: cannot be read: {error}") from None
    expected = pq.read_table(rebuilt)
    if actual.schema != expected.schema or len(actual) != len(expected):
        return f"it has {len(actual):,} rows of {', '.join(actual.column_names)} instead of {len(expected):,}"
    columns = [name for name in actual.column_names if not actual[name].equals(expected[name])]
    return f"the values of column {columns[0]} differ" if columns else ""
