"""A book with an embedded log, whose turns and clock the test drives."""

from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import without_idle
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.topics import JOURNAL, PAPER_FILLS, TOPIC_OF
from quorum.streams.ops.changes import change_request
from quorum.streams.transports.embedded.host import EmbeddedRunner
from quorum.streams.transports.embedded.log import EmbeddedLog
from quorum.streams.transports.embedded.strategy import strategy_on
from quorum.streams.workers.strategy.worker import Strategies
from tests.support.agents.builders import BTC, at, make_book
from tests.support.cli.commands import quorum

BOOK = make_book(
    models=0,
    features={"bar_s": 1},
    strategy={"rule": "ema_cross", "stop_atr": 30.0},
    risk={"manual_trades": True},
    venue={"latency_ms": 5},
)


IN_THIS_PROCESS = staticmethod(lambda _: "")
"""Objects to no book's code."""


class Rig:
    def __init__(self, event_log: EmbeddedLog, now: int, *, isolates: bool = False) -> None:
        """Unless it `isolates` a user's code in a process, that runs in the test's turns."""
        self._isolates = isolates
        self.log = event_log
        self.now = now
        self._numbers = count()
        self._start()

    def restart(self) -> None:
        """Lose all that is in memory, as in a crash."""
        self.strategy.close()
        self._start()

    def _start(self) -> None:
        self.log.inbox = None
        self.strategy = strategy_on(self.log, lambda: self.now)
        self.host = EmbeddedRunner(self.log, lambda: self.now, strategy=self.strategy)
        self.host.recover()

    def turn(self, **options: bool) -> None:
        """Journal what waits, and then the strategy's answer. A process answers in its own time."""
        with (
            nullcontext()
            if self._isolates
            else patch.object(Strategies, "_move_to_process_if_user_code", IN_THIS_PROCESS)
        ):
            self.host.turn(**options)
            self.strategy.turn()
            if self.host.inbox.oldest(1):
                self.host.turn(**options)

    def stamp(self) -> dict[str, Any]:
        return {"id": f"input-{next(self._numbers)}", "occurred_at": self.now, "observed_at": self.now}

    def send(self, event: Event) -> None:
        publisher = self.log.publisher(lambda: self.now)
        publisher.send(event)
        publisher.poll()

    def command[E: Event](self, kind: type[E], **fields: Any) -> E:
        event = kind(**self.stamp(), key=self.log.book, operator="ann", **fields)  # type: ignore[call-arg]
        self.send(event)
        return event

    def apply(self, book: Book) -> None:
        self.send(replace(change_request(without_idle(book), "ann"), **self.stamp()))
        self.host.turn()

    def tick(self, price: float = 0.0) -> TradeTicked:
        """Send a trade a second later. Without `price`, it follows a wave on which the averages cross."""
        self.now += NS_PER_S
        price = price or 1_000.0 + abs(self.now // NS_PER_S % 24 - 12) * 0.1
        trade = TradeTicked(**self.stamp(), key=BTC, price=price, size=1e6)
        self.send(trade)
        return trade

    def trade(self, seconds: int, price: float = 0.0) -> None:
        for _ in range(seconds):
            self.tick(price)
            self.settle()

    def settle(self) -> None:
        """Take turns until the paper account has answered, and the book has its answers."""
        for _ in range(3):
            self.turn()
            self.now += NS_PER_S // 100
        self.now -= self.now % NS_PER_S - NS_PER_S // 20

    def events[E: Event](self, kind: type[E], topic: str = "") -> list[E]:
        found = self.log.events(topic or TOPIC_OF[kind], self.log.book)
        return [each for each in found if isinstance(each, kind)]

    def entries[E: Event](self, kind: type[E]) -> list[E]:
        return self.events(kind, JOURNAL)

    @property
    def position(self) -> Decimal:
        fills = self.events(OrderFilled, PAPER_FILLS)
        return sum((each.quantity if each.side == "buy" else -each.quantity for each in fills), Decimal(0))

    def open_position(self) -> None:
        while not self.position:
            self.trade(1)

    def audit(self, out: Path) -> None:
        assert quorum("books", "export", self.log.book, "--out", out).code == 0
        result = quorum("audit", out)
        assert result.code == 0, result


@contextmanager
def running(book: Book = BOOK, now: int = at(0), *, name: str = "", isolates: bool = False) -> Iterator[Rig]:
    """Start a book in the test's own folder of books."""
    event_log = EmbeddedLog.of(name or book.name)
    with closing(event_log.store), event_log.store.owned():
        rig = Rig(event_log, now, isolates=isolates)
        rig.apply(book)
        try:
            yield rig
        finally:
            rig.strategy.close()
