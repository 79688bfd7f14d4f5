"""Adds bursts of ticks to a hostile market, as they come in a live journal: late, out of order, and in backlogs."""

from collections.abc import Iterator
from random import Random
from typing import Any, Literal, override

from msgspec.structs import replace

from quorum.schemas.base import NS_PER_S, Event, market_id
from quorum.schemas.book.book import settings_of
from quorum.schemas.events.control import BookChangeRequested, BookRetirementRequested
from quorum.schemas.events.market import QuoteTicked, TradeTicked
from tests.support.simulation.hostile import START, Scenario
from tests.support.simulation.live import MARKET, LiveHost
from tests.support.simulation.options import scenario_with

BURSTS = 40
REMOVED = "GONE/USD@x"
SIDES: tuple[Literal["buy", "sell", "unknown"], ...] = "buy", "sell", "unknown"


class DenseHost(LiveHost):
    """Runs a scenario with a burst of ticks after some of its rows. The venue does not see those ticks."""

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario)
        self.journal: list[Event] = []
        self._burst_rows = set(self._random("bursts").choices(range(len(self._frame) - 1), k=BURSTS))
        self._row = 0
        self._row_event: Event | None = None

    @override
    def _check(self, entry: Event, answers: list[Event]) -> None:
        self.journal.append(entry)

    @override
    def _match(self, event: Event, row: int) -> None:
        super()._match(event, row)
        self._row = row
        self._row_event = event

    @override
    def _process(self, event: Event) -> list[Event]:
        events = super()._process(event)
        if event is self._row_event and self._row in self._burst_rows:
            random = self._random("burst", self._row)
            is_backlog = random.random() < 0.7  # a sequencer that is behind sends no clock events
            for tick in self._burst(random):
                if not is_backlog:
                    self._serve_until(tick.observed_at, MARKET)
                self._now = max(self._now, tick.observed_at)
                super()._process(tick)
        return events

    def _burst(self, random: Random) -> Iterator[Event]:
        """Yield ticks that are observed until the scenario's next row, and walk on from the last prices."""
        desk = self._running.desk
        assert desk
        prices = {instrument.name: instrument.market.price or 100.0 for instrument in desk.instrument_list}
        count = random.choice((20, 60, 200))
        began_at = self._now
        span_ns = max(self._frame.observed_at.item(self._row + 1) - began_at, 0) // random.choice((1, 1, 50))
        is_overtaken = random.random() < 0.25  # by a command, whose time all its ticks then carry
        jitter_ns = random.choice((0, 0, NS_PER_S, span_ns // 4))
        volatility = random.choice((1e-6, 1e-4, 1e-3))
        quote_share = random.choice((0.0, 0.5, 0.9, 1.0))

        for number in range(count):
            at = began_at + span_ns * (number - number % 2) // count
            occurred_at = at - random.randint(0, jitter_ns)
            observed_at = began_at + span_ns if is_overtaken else at
            key = random.choice(list(prices))
            prices[key] *= 1 + random.gauss(0, volatility)
            price = prices[key]

            match random.randrange(300):
                case 0:
                    key = REMOVED
                case 1:
                    occurred_at -= 2 * desk.bar_s * NS_PER_S
                case 2:
                    occurred_at += 5 * NS_PER_S
                case 3:
                    observed_at -= NS_PER_S

            is_quote = random.random() < quote_share
            derived_id = market_id(key, "quote" if is_quote else "trade", 1_000 * self._row + number)
            id = random.choice((derived_id, f"{derived_id}x", f"mine/{self._row}/{number}"))
            fields: dict[str, Any] = {"id": id, "key": key, "occurred_at": occurred_at, "observed_at": observed_at}
            if is_quote:
                ask = price + abs(price) * random.expovariate(1e4)
                depth = random.choice(((), (price - abs(price) / 100, ask + abs(ask) / 100, 1.0, 2.0)))
                yield QuoteTicked(bid=price, ask=ask, bid_size=1.0, ask_size=2.0, depth=depth, **fields)
            else:
                yield TradeTicked(price=price, size=random.uniform(0.1, 9), side=random.choice(SIDES), **fields)


def backlog(tick_count: int, *, is_retired: bool = False) -> list[Event]:
    """Return a new book's journal, with ticks within one bar and without any clock event."""
    book = scenario_with(1).book
    times: dict[str, Any] = {"occurred_at": START, "observed_at": START + 3_600 * NS_PER_S}
    records: list[Event] = [
        BookChangeRequested(id="first", key=book.name, operator="ann", settings=settings_of(book), **times)
    ]
    if is_retired:
        records.append(BookRetirementRequested(id="last", key=book.name, operator="ann", **times))
    key = book.instruments[0].id
    records += [TradeTicked(id=str(n), key=key, price=100.0, size=1.0, **times) for n in range(tick_count)]
    return [replace(record, book=book.name, seq=seq) for seq, record in enumerate(records, 1)]
