"""Replays small books on the reconciling core, and keeps their events in memory."""

from collections.abc import Iterable, Sequence
from typing import Any

from quorum.agents.desk import Desk
from quorum.agents.step import on_market_data, step
from quorum.archive.calendars import with_calendars
from quorum.market.frame import BAR, QUOTE, Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.exchange.instrument_orders import Listing
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.series.define import Bar, Definition, rule
from quorum.series.portfolio import Day, portfolio
from quorum.strategies.host.host import CodeHost
from tests.support.pinned import pinned
from tests.support.settings.idle import keeping_idle
from tests.support.simulation.hostile import START, Row, frame_of


class Replayed:
    """A replay, and its log."""

    def __init__(self, book: Book, strategy: Definition, frame: Frame, exchange: SimulatedExchange) -> None:
        self.book = book
        self.frame = frame
        self.loop = Backtest(book, Data(()), None, exchange, self, host=lambda desk: CodeHost(desk, strategy=strategy))
        self.entries: list[Event] = []
        self.events: list[Event] = []

    def journal(self, event: Event) -> None:
        self.entries.append(event)
        self.events.append(event)

    def derived(self, event: Event) -> None:
        self.events.append(event)

    def of[E: Event](self, kind: type[E]) -> list[E]:
        return [each for each in self.events if isinstance(each, kind)]

    def fills(self) -> list[tuple[float, str, float, float]]:
        """Return each fill's day since the start, symbol, signed quantity and price. One inside a bar has its end."""
        return [
            (
                round((x.occurred_at - START) / NS_PER_DAY, 4),
                x.key.partition("/")[0],
                float(x.quantity if x.side == "buy" else -x.quantity),
                float(x.price),
            )
            for x in self.of(OrderFilled)
        ]

    def held(self) -> dict[str, float]:
        """Return the open positions at the end, by symbol."""
        positions = {x.name.partition("/")[0]: float(x.position.quantity) for x in self.loop.desk.instrument_list}
        return {name: quantity for name, quantity in positions.items() if quantity}

    def audited(self, restart_every: int) -> list[Event]:
        """Return the log that the journal alone gives, on a desk that is restored from a snapshot now and then."""
        desk = Desk(self.book)
        rows = self.frame.rows()
        events: list[Event] = []
        for n, entry in enumerate(self.entries):
            while desk.seq < entry.seq - 1:
                on_market_data(desk, next(rows))
            if n % restart_every == 0:
                saved = desk.snapshot()
                desk = Desk(self.book)
                desk.restore(saved)
            events += entry, *step(desk, entry)
        return events


def replayed(
    book: Book,
    strategy: Definition,
    market: Frame | Sequence[Row],
    inputs: Iterable[Event] = (),
    exchange: type[SimulatedExchange] = SimulatedExchange,
    frame_rows: int = 100_000,
) -> Replayed:
    frame = market if isinstance(market, Frame) else frame_of(market, tuple(each.id for each in book.instruments))
    done = Replayed(book, strategy, frame, exchange(book))
    list(done.loop.run((frame.cut(lo, lo + frame_rows) for lo in range(0, len(frame), frame_rows)), inputs))
    return done


def daily_book(symbols: Iterable[str] = "A", instrument: dict[str, Any] | None = None, **sections: Any) -> Book:
    """Return a book of 100,000 without costs, whose full position is 10 % of equity in whole shares."""
    settings: dict[str, Any] = {
        "name": "book",
        "mark_every_min": 1_440,
        "instruments": [{"id": f"{name}/USD@x", "lot_size": 1, **(instrument or {})} for name in symbols],
        "features": {"bar_s": 86_400},
        "strategy": {"mode": "advisory"},
        "risk": {"max_position_pct": 100, "max_price_age_s": 172_800},
        "venue": dict.fromkeys(("latency_ms", "maker_bps", "taker_bps", "slippage_bps", "stop_overrun_pct"), 0)
        | dict.fromkeys(("borrow_pct", "debit_pct", "funding_pct"), 0),
    }
    for name, section in sections.items():
        settings[name] = settings.get(name, {}) | section if isinstance(section, dict) else section
    return keeping_idle(with_calendars(pinned(settings)))


def scripted(*answers: object, **others: Sequence[object]) -> Definition:
    """Return a rule that gives these answers on its first days. `others` are those for the next instruments."""
    scripts = [dict(enumerate(each)) for each in (answers, *others.values())]

    @rule(reenter=True)
    def script(bar: Bar, last: float) -> object:
        return scripts[bar.instrument].get((int(bar.time) * 10**9 - START) // NS_PER_DAY)

    return script


def weighted(*answers: object) -> Definition:
    """Return a portfolio that gives these answers on the first days of January."""

    @portfolio(every="bar")
    def script(day: Day) -> object:
        return dict(enumerate(answers, 1)).get(day.day)

    return script


def late(row: Row, day: float) -> Row:
    """Return a row that is only observed at this time."""
    return Row(at(day), *row[1:])


def at(day: float) -> int:
    return START + round(day * 86_400) * 10**9


def days(*prices: float | tuple[float, float, float, float] | None, of: int = 0, volume: float = 1e9) -> list[Row]:
    """Return daily bars from a Monday on. Each is one price, or open, high, low and close; None is a missing bar."""
    return [
        Row(at(n + 1), BAR, of, at(n), at(n + 1), (*(x if isinstance(x, tuple) else (x,) * 4), volume, NS_PER_DAY))
        for n, x in enumerate(prices)
        if x is not None
    ]


def quote(day: float, price: float) -> Row:
    return Row(at(day), QUOTE, 0, at(day), at(day), (price, price, 1e9, 1e9, 0.0, 0.0))


def event[E: Event](kind: type[E], day: float, key: str = "book", **fields: Any) -> E:
    return kind(id=f"{kind.__name__}/{day}", key=key, occurred_at=at(day), observed_at=at(day), **fields)


def trades(done: Replayed) -> list[tuple[float, float]]:
    return [fill[2:] for fill in done.fills()]


SECOND = 1 / 86_400
MINUTE = 1 / 1_440
BY = {"operator": "ann", "reason": "a test"}


def refusing(role: str, until: float) -> type[SimulatedExchange]:
    class Busy(SimulatedExchange):
        def _refusal(self, order: OrderRequested, listing: Listing | None) -> str:
            return "429" if order.role == role and order.observed_at < at(until) else super()._refusal(order, listing)

    return Busy
