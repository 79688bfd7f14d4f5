"""Stocks with splits and dividends, imported from text."""

from collections.abc import Sequence
from pathlib import Path

from quorum.runs.rundir import RunDir
from quorum.schemas.events.accounting import PositionChanged
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_text

STOCK = "ACME/USD@us"
OTHER = "ELSE/USD@us"
DAYS = dates("2024-04-01", 120, weekdays=True)


def bars(folder: Path, prices: Sequence[float], name: str = STOCK, **more: Sequence[float]) -> str:
    """Import bars of one price each, with further columns. A price of 0 leaves the day out."""
    rows = zip(DAYS, prices, prices, prices, prices, [1e9] * len(prices), *more.values(), strict=False)
    head = ("Date,Open,High,Low,Close,Volume", *(each.replace("_", " ") for each in more))
    return import_text(folder, name, "\n".join(",".join(map(str, row)) for row in (head, *rows) if 0 not in row[1:2]))


def actions(folder: Path, *rows: tuple[int, str], file: str = "actions.csv") -> None:
    (folder / file).write_text("date,symbol,action,value\n" + "".join(f"{DAYS[day]},{row}\n" for day, row in rows))
    result = quorum("import", folder / file, "--instrument", "{symbol}/USD@us", "--into", folder / "archive", "--force")
    assert result.code == 0, result


def positions(folder: Path) -> list[float]:
    return [float(each.quantity) for each in RunDir(folder / "run").events("portfolio", PositionChanged)]


def import_lean(folder: Path, lean: Path, *tickers: str) -> None:
    parts = ("daily", "factor_files", "map_files")
    files = [path for part in parts for ticker in tickers for path in (lean / part).glob(f"{ticker.lower()}.*")]
    assert quorum("import", *files, "--instrument", "{symbol}/USD@us", "--into", folder / "archive").code == 0
