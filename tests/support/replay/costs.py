"""The time at which overnight costs are booked."""

from pathlib import Path
from typing import Any

from tests.support.cli.markets import dates, import_bars, summary_of, write_book

STOCK = {"id": "S/USD@us", "lot_size": 1, "calendar": ""}
DAYS = dates("2024-01-01", 11)


def at_five(folder: Path, wants: str, instrument: object = STOCK, days: list[str] = DAYS, **changes: Any) -> Any:
    import_bars(folder, "S/USD@us", days, [5] * len(days))
    return summary_of(write_book(folder, [], wants, instruments=[instrument], **changes))
