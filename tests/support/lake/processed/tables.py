"""The events of a small lake, and the contents of its tables."""

from pathlib import Path

from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event, market_id
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from tests.support.lake.processed.trades import AT

KEYS = ("BTC/USDT@binance", "ETH/USDT@binance")
MIDNIGHT = AT + 14 * 60 * NS_PER_MIN


def market(start: int, count: int, step_ns: int) -> list[Event]:
    """Return trades on two instruments, observed seconds after they occur and a few too late for their minute."""
    found: list[Event] = []
    for n in range(count):
        at = start + n * step_ns
        seen = at + (90 * NS_PER_S if n % 17 == 3 else (n % 6) * NS_PER_S)
        key = KEYS[n % 2]
        found.append(
            TradeTicked(
                id=market_id(key, "trade", n), key=key, occurred_at=at, observed_at=seen, price=100.0 + n % 29, size=0.1
            )
        )
    return sorted(found, key=lambda event: (event.observed_at, event.id))


def texts(start: int, count: int, step_ns: int) -> list[Event]:
    found: list[Event] = []
    for n in range(count):
        at = start + n * step_ns
        text = ("What a great, wonderful day", "A terrible crash", "Nothing new")[n % 3]
        found.append(TweetPosted(id=f"t{n}", key="BTC", occurred_at=at, observed_at=at, author=f"a{n % 4}", text=text))
        found.append(NewsPublished(id=f"n{n}", key="ETH", occurred_at=at, observed_at=at, source="wire", title=text))
    return found


def contents(root: Path) -> dict[str, bytes]:
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in sorted(root.rglob("*.parquet"))}


EVENTS = [
    *market(MIDNIGHT - 30 * NS_PER_MIN, 400, 17 * NS_PER_S),
    *texts(MIDNIGHT - 150 * NS_PER_MIN, 40, 7 * NS_PER_MIN),
]
