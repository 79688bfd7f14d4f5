"""Books that learn lessons, and a month of trades to learn from."""

from functools import cache
from typing import Any

from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderRequested
from tests.support.agents.answers import filled, wants
from tests.support.agents.builders import bar, target_book
from tests.support.agents.scene import Scene, only

DAY = 1440
MORNING = 8 * 60
LEARN = {"learn": True, "min_trades": 10, "ttl_days": 2}


def book_of(risk: dict[str, Any] | None = None, **lessons: Any) -> Book:
    return target_book(risk=risk or {}, lessons=LEARN | lessons if lessons.get("learn", True) else lessons)


def propose(scene: Scene, minutes: float, target: str = "long") -> list[Event]:
    scene.send(bar(minutes, 100.0))
    return scene.send(wants(minutes, target))


def round_trip(scene: Scene, minutes: float, exit_price: float) -> None:
    scene.send(filled(only(OrderRequested, propose(scene, minutes)), 100.0))
    scene.send(filled(only(OrderRequested, propose(scene, minutes + 1, "flat")), exit_price))


@cache
def month() -> bytes:
    """Return the state after 90 trades, of which those between 08:00 and 12:00 lost."""
    scene = Scene(book_of(every_hours=None))
    for day in range(30):
        for hour, exit_price in ((1, 101.0), (8 + day % 4, 99.0), (17, 100.5)):
            round_trip(scene, day * DAY + hour * 60, exit_price)
    return scene.snapshot()


def restored(book: Book, snapshot: bytes) -> Scene:
    scene = Scene(book)
    scene.desk.restore(snapshot)
    return scene
