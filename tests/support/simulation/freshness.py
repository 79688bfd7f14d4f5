"""Check that no position opens on old prices, during a backlog, or after the order's expiry."""

from math import inf
from typing import TYPE_CHECKING

from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.verdicts import QuestionAsked
from tests.support.simulation.accounts import MARKET, Violation
from tests.support.simulation.sessions import trading_time

if TYPE_CHECKING:
    from tests.support.simulation.checker import Checker


class Freshness:
    """Tracks the age of the prices that a book decides on."""

    def __init__(self) -> None:
        self.found: list[Violation] = []
        self._priced_at: dict[str, int] = {}
        self.old_until = 0

    def process(self, event: Event, checker: Checker) -> None:
        """Process one event after the checker has processed it."""
        if isinstance(event, MARKET):
            self._priced_at[event.key] = event.occurred_at
        elif isinstance(event, BacklogFound):
            self.old_until = max(self.old_until, event.until)
        elif isinstance(event, QuestionAsked) and event.observed_at < self.old_until:
            self._report("asked on a backlog", event, event.instrument, "paid for an answer that is of no use")
        elif isinstance(event, OrderRequested) and event.role == "entry":
            self._check_entry(event, checker)
        elif isinstance(event, OrderFilled) and event.order in checker.orders:
            order = checker.orders[event.order].request
            if 0 < order.expires_at < checker.traded_at(event):
                late_s = (event.occurred_at - order.expires_at) / NS_PER_S
                self._report("filled after expiry", event, order.instrument, f"filled {late_s:g} s after its time")

    def age_s(self, book: Book, instrument: str, now: int) -> float:
        """Return the age of an instrument's last price, in seconds of trading time; infinite if it has none."""
        if instrument not in self._priced_at:
            return inf
        return trading_time(book, self._priced_at[instrument], now) / NS_PER_S

    def _check_entry(self, entry: OrderRequested, checker: Checker) -> None:
        name = entry.instrument
        now = entry.observed_at
        if now < self.old_until:
            behind_s = (self.old_until - now) / NS_PER_S
            self._report("entry on a backlog", entry, name, f"decided {behind_s:g} s before the book had caught up")
        age_s = self.age_s(checker.book, name, now)
        most_s = checker.limits["max_price_age_s"]
        if most_s is not None and age_s > most_s:
            self._report("old price", entry, name, f"the price was {age_s:g} s old; the limit is {most_s}")

    def _report(self, kind: str, event: Event, instrument: str, text: str) -> None:
        self.found.append(Violation(kind, event.observed_at, instrument, text))
