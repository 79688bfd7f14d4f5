"""The books that are measured, and the prices that they get, spelled as a user's program would spell them."""

import json
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from quorum.schemas.base import NS_PER_S

BOOK = "load"
RULE = """\
from quorum import FLAT, LONG, rule


@rule
def wanted(bar, last):
    return LONG if bar.close > 100 else FLAT
"""
SMALL_BAR_S = 2


def price_at(instrument_number: int, at: int) -> float:
    """Return a price that crosses 100 every few seconds, at other times for each instrument."""
    seconds = at / NS_PER_S
    slow_wave = 3 * math.sin(seconds / 3 + instrument_number)
    fast_wave = 1.5 * math.sin(seconds / 0.9 + 2 * instrument_number)
    return round(100 + slow_wave + fast_wave, 2)


def trade(event_id: str, key: str, at: int, price: float) -> str:
    """Spell a trade. Unlike Quorum, it writes a whole size without a decimal point."""
    return (
        f'{{"type":"TradeTicked","id":"{event_id}","key":"{key}","occurred_at":{at},'
        f'"observed_at":{at},"price":{price},"size":1000}}'
    )


def foreign_trade(event_id: str, key: str, at: int, price: float) -> str:
    """Spell a trade as other languages' libraries do: sorted, spaced, with defaults, and with a slash escaped."""
    escaped_key = key.replace("/", "\\/")
    return (
        f'{{ "book": "", "cause": "", "id": "{event_id}", "key": "{escaped_key}", "observed_at": {at}, '
        f'"occurred_at": {at}, "price": {price:g}, "seq": 0, "side": "unknown", "size": 1000, '
        f'"type": "TradeTicked", "v": 1 }}'
    )


def quote(event_id: str, key: str, at: int, price: float) -> str:
    """Spell a quote around the price."""
    return (
        f'{{"type":"QuoteTicked","id":"{event_id}","key":"{key}","occurred_at":{at},"observed_at":{at},'
        f'"bid":{price - 0.01:.2f},"ask":{price + 0.01:.2f},"bid_size":1000,"ask_size":1000}}'
    )


def bar(event_id: str, key: str, at: int, price: float) -> str:
    """Spell a bar that closes at the price."""
    return (
        f'{{"type":"BarClosed","id":"{event_id}","key":"{key}","occurred_at":{at},"observed_at":{at},"open":{price},'
        f'"high":{price + 0.05:.2f},"low":{price - 0.05:.2f},"close":{price},"volume":100000,'
        f'"interval_ns":{SMALL_BAR_S * NS_PER_S}}}'
    )


@dataclass(frozen=True)
class Workload:
    """Books with a user's rule, and the kind of prices that they get."""

    backlog: int = 500_000
    """Number of prices in a backlog, which spans two bars."""
    bar_s: int = 10
    instrument_count: int = 50
    book_count: int = 1
    """Number of books, among which the instruments are divided."""
    topic: str = "ticks"
    spell: Callable[[str, str, int, float], str] = trade
    settings: Mapping[str, object] = field(default_factory=dict)
    """Further sections of each book."""

    @property
    def instruments(self) -> list[str]:
        """The instruments' ids."""
        return [f"S{number}/USD@mine" for number in range(self.instrument_count)]

    def write_books(self, folder: Path) -> list[Path]:
        """Write the books and their rule, and return the books' files."""
        (folder / "rule.py").write_text(RULE, encoding="utf-8")
        files = []
        for number in range(self.book_count):
            name = f"{BOOK}-{number}" if number else BOOK
            instruments = self.instruments[number :: self.book_count]
            book = {
                "name": name,
                "currency": "USD",
                "cash": 1_000_000,
                "features": {"bar_s": self.bar_s},
                "instruments": [{"id": key, "lot_size": 1, "tick_size": 0.01} for key in instruments],
                "strategy": {"rule": "rule.py"},
                "risk": {"order_pct": 1},
                **self.settings,
            }
            files.append(folder / f"{name}.yaml")
            files[-1].write_text(json.dumps(book), encoding="utf-8")
        return files
