"""A backtest of a rule and three built-in voters on a synthetic market, for tests that need many trades and texts."""

import math
from decimal import Decimal
from pathlib import Path

from quorum.books.fitting import Fitted
from quorum.books.starter import book_yaml, write_book
from quorum.files.overwriting import overwriting
from quorum.replay.synthetic import Scenario, write_archive
from tests.support.cli.commands import quorum

INSTRUMENT = "BTC/USD@synthetic"
COSTS = {"maker_bps": 2.0, "taker_bps": 5.0}


def synthetic_run(out: Path, scenario: Scenario) -> Path:
    """Write an archive and the book `demo` into a folder, replay it, and return the folder of the run."""
    book = out / "book.yaml"
    write_archive(out / "archive", scenario)
    with overwriting(force=True):
        write_book({book: _book_yaml(book, scenario.bar_min)})
    result = quorum("replay", book, "--out", out / "run")
    assert result.code == 0, result
    return out / "run"


def _book_yaml(file: Path, bar_min: int) -> str:
    fast = max(3, 60 // bar_min)
    spread = math.sqrt(bar_min)  # prices spread with the square root of time
    fitted = Fitted(
        ({"id": INSTRUMENT, "lot_size": Decimal("0.0001"), "tick_size": Decimal("0.01"), "shortable": False},),
        bar_s=60 * bar_min,
        periods=(fast, 4 * fast),
        flash_move_pct=round(min(8.0, 2.0 * spread), 1),  # less than the flash crash
        crash_move_pct=6.0,  # more than a usual day's range
    )
    return book_yaml("demo", fitted, "consensus", "archive", file=str(file), costs=COSTS)
