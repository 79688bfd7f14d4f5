"""Small invented markets, taken through `quorum import` and `quorum replay` as a user would."""

import json
from collections.abc import Iterable, Sequence
from datetime import date, timedelta
from pathlib import Path
from typing import Any

from tests.support.cli.commands import quorum
from tests.support.pinned import has_own_size, pinned

_imported: set[tuple[Path, str]] = set()
FREE_OF_COSTS = {
    "name": "small",
    "archive": "archive",
    "mark_every_min": 1440,
    "features": {"bar_s": 86_400},
    "strategy": {"rule": "rule.py"},
    "risk": {"order_pct": 100, "max_position_pct": 100, "max_exposure_pct": 100, "max_price_age_s": 4_000_000},
    "venue": {
        "latency_ms": 0,
        "taker_bps": 0,
        "maker_bps": 0,
        "slippage_bps": 0,
        "borrow_pct": 0,
        "debit_pct": 0,
        "funding_pct": 0,
    },
    "breakers": {"max_drawdown_pct": None, "max_daily_loss_pct": None, "flash_move_pct": None, "max_move_pct": None},
}


def dates(first: str, count: int, step: int = 1, *, weekdays: bool = False) -> list[str]:
    """Return dates that are `step` days apart, if wanted without weekends."""
    found = (date.fromisoformat(first) + timedelta(step * n) for n in range(2 * count + 2))
    return [str(each) for each in found if not weekdays or each.weekday() < 5][:count]


def import_bars(folder: Path, instrument: str, times: Iterable[str], closes: Sequence[float], *options: str) -> None:
    """Import bars that each open at the close before."""
    rows = zip(times, [closes[0], *closes], closes, strict=False)
    lines = [f"{at},{first},{max(first, last)},{min(first, last)},{last},1e9\n" for at, first, last in rows]
    import_text(folder, instrument, "date,open,high,low,close,volume\n" + "".join(lines), *options)


def import_text(folder: Path, instrument: str, text: str, *options: str) -> str:
    """Import a file of bars, and return what the command printed."""
    path = folder / f"{instrument.partition('@')[0].replace('/', '-')}.csv"
    path.write_text(text)
    force = ["--force"] if (path.resolve(), instrument) in _imported else []  # it would discard other venues' bars too
    _imported.add((path.resolve(), instrument))
    result = quorum("import", "bars", path, "--instrument", instrument, "--into", folder / "archive", *force, *options)
    assert result.code == 0, result
    return result.out + result.err


def write_book(folder: Path, ids: Sequence[str], wants: str = "LONG", parameters: str = "", **changes: Any) -> Path:
    """Write a book without costs or breakers, whose rule returns the expression `wants`."""
    head = "from quorum import FLAT, LONG, SHORT, Want, rule\n"
    head += "from quorum.indicators import across, adjusted_close, close, rank, roc\n"
    (folder / "rule.py").write_text(
        f"{head}@rule(reenter=True)\ndef wanted(bar, last, {parameters}):\n    return {wants}\n"
    )
    book: dict[str, Any] = FREE_OF_COSTS | {"instruments": [{"id": each} for each in ids]}
    for name, value in changes.items():
        book[name] = book.get(name, {}) | value if isinstance(value, dict) else value
    if has_own_size(book) and "order_pct" not in changes.get("risk", {}):
        book["risk"] = book["risk"] | {"order_pct": None}
    (folder / "book.yaml").write_text(json.dumps(pinned(book)))
    return folder / "book.yaml"


def summary_of(book: Path, *options: str | Path) -> dict[str, Any]:
    """Replay a book, and return its summary."""
    result = quorum("replay", book, "--out", book.parent / "run", "--force", "--no-report", *options)
    assert result.code == 0, result
    return dict(json.loads((book.parent / "run" / "summary.json").read_text()))
