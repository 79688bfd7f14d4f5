"""Archives and books in several currencies."""

import csv
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from quorum.runs.rundir import RunDir
from tests.support.cli.markets import dates, import_bars, import_text, write_book

DAYS = dates("2024-01-01", 20)
YEN = {"id": "USD/JPY@fx", "traded": False, "calendar": ""}
SONY = {"id": "SONY@x", "currency": "JPY", "lot_size": 1, "calendar": ""}


def logged(folder: Path, topic: str, kind: Any) -> list[Any]:
    return list(RunDir(folder / "run").events(topic, kind))


def in_yen(folder: Path, rates: Sequence[float], prices: Sequence[float], wants: str = "LONG", **changes: Any) -> Path:
    import_bars(folder, "USD/JPY@fx", DAYS, rates)
    import_bars(folder, "SONY@x", DAYS, prices)
    return write_book(folder, [], wants, **({"instruments": [YEN, SONY]} | changes))


def import_lean(folder: Path, path: Path, name: str, first: str, end: str, scale: float = 1) -> dict[str, list[float]]:
    """Import a span of one of Lean's daily files, and return its bars by date."""
    with zipfile.ZipFile(path) as packed:
        rows = [x for x in csv.reader(packed.read(packed.namelist()[0]).decode().splitlines()) if first < x[0] < end]
    bars = {f"{at[:4]}-{at[4:6]}-{at[6:8]}": [float(x) * scale for x in prices[:4]] for at, *prices in rows}
    lines = "".join(f"{day},{','.join(map(str, prices))},1e9\n" for day, prices in bars.items())
    import_text(folder, name, f"date,open,high,low,close,volume\n{lines}")
    return bars
