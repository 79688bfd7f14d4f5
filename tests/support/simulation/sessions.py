"""Give hostile markets a calendar, and measure trading time minute by minute, without the product's calendar."""

from collections.abc import Iterator
from itertools import count
from random import Random
from typing import TYPE_CHECKING

import numpy as np
from msgspec.structs import replace

from quorum.market.frame import BAR, Frame
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.hours import WEEKDAYS, TradingHours
from quorum.schemas.events.execution import OrderFilled, OrderRequested

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker
    from tests.support.simulation.hostile import Scenario

OPEN_MIN = 40
HOURS = TradingHours(sessions=tuple(f"{hour:02}:00-{hour:02}:{OPEN_MIN}" for hour in range(24)), days=WEEKDAYS)


def with_calendar(scenario: Scenario) -> Scenario:
    """Close a market of minute bars for the last third of every hour. Half of them have prices even then."""
    book = scenario.book
    frame = scenario.frame
    if book.features.bar_s != 60:
        return scenario
    listed = tuple(replace(each, calendar="hourly") for each in book.instruments)
    if Random(f"calendar {scenario.seed}").random() < 0.5:
        rows = np.flatnonzero((frame.occurred_at - (frame.kind == BAR)) // NS_PER_MIN % 60 < OPEN_MIN)
        frame = Frame.joined((frame.cut(row, row + 1) for row in rows.tolist()), frame.instruments)
    return scenario._replace(book=replace(book, instruments=listed, calendars={"hourly": HOURS}), frame=frame)


def is_open(book: Book, at: int) -> bool:
    return not book.calendars or at // NS_PER_MIN % 60 < OPEN_MIN


def trading_time(book: Book, since: int, now: int) -> int:
    if not book.calendars:
        return now - since
    minutes = range(since - since % NS_PER_MIN, now, NS_PER_MIN)
    return sum(min(at + NS_PER_MIN, now) - max(at, since) for at in minutes if is_open(book, at))


def faults(event: Event, checker: Checker) -> Iterator[str]:
    """Yield what an order or a fill does while the market is closed."""
    book = checker.book
    now = event.observed_at
    if isinstance(event, OrderFilled) and event.order in checker.orders:
        is_at_open = is_open(book, event.occurred_at) and event.occurred_at < now  # the bar before may be a closed one
        if not (is_at_open or is_open(book, checker.traded_at(event))):
            yield "filled outside the sessions"
        if (order := checker.orders[event.order].request).auction and event.occurred_at < order.place_from:
            yield "filled before its auction"
    if isinstance(event, OrderRequested) and event.auction:  # only markets that never close are given auctions
        midnight = event.place_from + (NS_PER_MIN // 2 if event.auction == "close" else 0)
        if midnight % NS_PER_DAY or not 0 <= event.place_from - now <= 15 * NS_PER_MIN:
            yield "not held for the coming auction"
    elif isinstance(event, OrderRequested) and event.role in ("entry", "exit"):
        opens = next(at for at in count(now - now % NS_PER_MIN, NS_PER_MIN) if is_open(book, at))
        if event.place_from != (opens if opens > now else 0) or 0 < event.place_by < opens:
            yield "not held for the open"
