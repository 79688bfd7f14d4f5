"""Does what a user does in an empty folder: import files, write a book with `new`, and replay it."""

import csv
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import orjson

from quorum.archive.calendars import stored
from quorum.archive.instrument_definition import Facts
from quorum.books.definitions import definitions_in
from quorum.books.files import load_book
from quorum.schemas.book.book import Book
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates

FREE = ("venue.taker_bps=0", "venue.slippage_bps=0", "venue.borrow_pct=0", "venue.funding_pct=0")
JUNE = dates("2024-06-03", 5)
"""A week in which nearly every exchange was open."""


def sessions(calendar: str, first: str, count: int) -> list[str]:
    """Return an exchange's trading days."""
    holidays = set(stored(calendar).get("holidays", ()))
    return [day for day in dates(first, 2 * count, weekdays=True) if day not in holidays][:count]


def bars(times: Iterable[object], closes: Sequence[float] = (100.25,) * 999, volume: float = 1e7) -> str:
    """Return a file of bars that each open at the close before."""
    rows = zip(times, [closes[0], *closes], closes, strict=False)
    lines = (f"{at},{a},{max(a, b) * 1.001},{min(a, b) * 0.999},{b},{volume}\n" for at, a, b in rows)
    return "Date,Open,High,Low,Close,Volume\n" + "".join(lines)


class User:
    """One folder, with its archive and its book."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.archive = folder / "archive"
        self.book = folder / "book.yaml"

    def write(self, name: str, text: str) -> Path:
        """Write a file into the folder."""
        (path := self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def imports(self, files: dict[str, str], *options: str) -> str:
        """Import files in one command, and return what it printed."""
        return _succeeding("import", *(self.write(*each) for each in files.items()), "--into", self.archive, *options)

    def facts(self) -> Facts:
        """Return the definition of the only instrument."""
        (definition,) = definitions_in(str(self.archive)).values()
        return definition.facts

    def new(self, wants: str = "LONG", *options: str) -> Book:
        """Write a book whose rule returns the expression `wants`."""
        head = "from quorum import FLAT, LONG, SHORT, rule\n@rule\ndef wanted(bar, last):\n"
        rule = self.write("rule.py", f"{head}    return {wants}\n")
        _succeeding("new", self.book, "--archive", self.archive, "--rule", rule, "--force", *options)
        return load_book(self.book)

    def replay(self, *settings: str) -> dict[str, Any]:
        """Return the run's summary, with its `fills`. By default, a position is a fifth of equity."""
        by_name = {each.partition("=")[0]: each for each in ("risk.order_pct=20", "venue.max_volume_pct=10", *settings)}
        run = self.folder / "run"
        settings = tuple(by_name.values())
        _succeeding("replay", self.book, "--out", run, "--force", "--no-report", *(f"--set={x}" for x in settings))
        fills = list(csv.DictReader((run / "trades.csv").read_text().splitlines()))
        return dict(orjson.loads((run / "summary.json").read_bytes()), fills=fills)


def _succeeding(*command: str | Path) -> str:
    result = quorum(*command)
    assert result.code == 0, result
    return result.out + result.err
