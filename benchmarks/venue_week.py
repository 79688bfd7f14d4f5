"""Trades for a simulated week and compares the book's PnL with the test venue's ledger. Exits with 1 if they differ.

    python -m benchmarks.venue_week [--hours 168] [--seed 1] [--case perpetual]

The desk, the executor's driver, the adapter and ccxt are the real ones, and they talk to the venue over HTTP. The clock
is virtual and the log is a list. Prices move, and the executor gets to work, once per `STEP_S`.
"""

import argparse
import logging
import sys
from collections import Counter, deque
from collections.abc import Sequence
from contextlib import closing
from decimal import Decimal
from typing import NamedTuple, cast

from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.settings import new_desk
from quorum.agents.step import step
from quorum.connectors.venues.ccxt_binance import BinanceFuturesVenue, BinanceVenue
from quorum.connectors.venues.credentials import Credentials
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import CancelRequested, OrderRequested, PositionAdjusted
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.placements import DifferenceFound
from quorum.schemas.venue import Market
from quorum.strategies.host.host import CodeHost
from quorum.streams.workers.executor.driver import Driver
from quorum.testkit.venue.faults import FAULTS, ONLY_ON, Fault
from quorum.testkit.venue.server import ExchangeApi, serve
from quorum.testkit.venue.simulation import Simulation
from tests.support.pinned import pinned

START = 1_704_094_200 * NS_PER_S
"""07:30 UTC, half an hour before funding is paid."""
STEP_S = 60
RESTART_S = 5 * 3600
CASES = {
    "perpetual": ("binanceusdm", "quote"),
    "spot-coin-fees": ("binance", "received"),
    "spot-bnb-fees": ("binance", "BNB"),
}
RATES: dict[Fault, float] = {
    fault: 0.05 if fault in ONLY_ON else 0.003 for fault in FAULTS if fault not in ("liquidation", "manual_trade")
}
"""Every fault except those after which an operator should look at the book."""


class Totals(NamedTuple):
    """One side's accounts, with what is still held valued at the last price."""

    pnl: Decimal
    fees: Decimal
    funding: Decimal
    fills: int


def book_for(exchange: str, market: Market, stop_atr: int) -> Book:
    """Return a book that trades a few times an hour."""
    limits = dict.fromkeys(
        ("max_order_notional", "max_position_notional", "max_orders_per_day", "max_daily_loss"), 9000
    )
    instrument = {"id": market.instrument, "lot_size": str(market.lot_size), "shortable": market.kind != "spot"}
    return parse_book(
        pinned(
            {
                "name": "week",
                "cash": 10_000,
                "instruments": [instrument],
                "features": {"ema_fast": 10, "ema_slow": 30},
                "strategy": {"stop_atr": stop_atr, "take_profit_atr": 1.5 * stop_atr},
                "breakers": {"max_losing_streak": None},
                "accounts": {exchange: {"exchange": exchange, **limits}},
            }
        )
    )


class Week:
    """A book, its executor's log and its venue."""

    def __init__(self, case: str, seed: int, stop_atr: int = 4) -> None:
        self.exchange, fee_in = CASES[case]
        self.now = START
        self._seq = 0
        self.simulation = Simulation(
            self.exchange,
            {},
            {"BNB": Decimal(10)},
            {},
            fee_bps=Decimal("7.5"),
            fee_in=fee_in,
            volatility_pct=5,
            seed=seed,
            clock=self.clock,
        )
        self.engine = self.simulation.engine
        self.faults = self.simulation.dialect.faults
        (self.market,) = self.engine.markets.values()
        self.desk = new_desk(book_for(self.exchange, self.market, stop_atr))
        self._host = CodeHost(self.desk)
        self.decided: list[Event] = []
        self.reported: list[Event] = []
        self._journal: deque[Event] = deque()

    def clock(self) -> int:
        return self.now

    def read(self) -> list[Event]:
        return [each for each in self.decided if isinstance(each, (OrderRequested, CancelRequested))] + self.reported

    def append(self, events: Sequence[Event]) -> None:
        self.reported += events
        self._journal += events

    def run(self, hours: int) -> None:
        """Trade, restarting the executor from its log now and then, and let it catch up at the end."""
        book = self.desk.book
        dialect = cast("ExchangeApi", self.simulation.dialect)
        adapter = BinanceVenue if self.market.kind == "spot" else BinanceFuturesVenue
        keys = Credentials(dialect.key, dialect.secret)
        account = book.accounts[self.exchange]
        with serve(dialect.answer) as url, closing(adapter(account, book.instruments, keys, url, self.clock)) as venue:
            venue.prepare(venue.instruments[0])
            for second in range(0, hours * 3600, STEP_S):
                self.now = START + second * NS_PER_S
                if second % RESTART_S == 0:
                    driver = self._start(venue)
                self._close_bar()
                self._work(driver)
            self.faults.rates = {}
            for _ in range(20):
                self.now += STEP_S * NS_PER_S
                self._work(driver)

    def _start(self, venue: Venue) -> Driver:
        self.faults.rates = {}
        venue.access()
        driver = Driver(self.desk.book.name, self.desk.book.accounts[self.exchange], venue, self, self.clock)
        self.faults.rates = RATES
        return driver

    def _close_bar(self) -> None:
        name = self.market.instrument
        now = self.now
        first = float(self.engine.quotes[name].bid)
        self.simulation.step(STEP_S)
        last = float(self.engine.quotes[name].bid)
        self._journal.append(
            BarClosed(
                id=f"bar-{now}",
                key=name,
                occurred_at=now,
                observed_at=now,
                open=first,
                high=max(first, last),
                low=min(first, last),
                close=last,
                volume=1000.0,
                interval_ns=STEP_S * NS_PER_S,
            ),
        )

    def _work(self, driver: Driver) -> None:
        for _ in range(8):  # the first seconds of the step, in which it recovers from most faults
            while self._journal or self.desk.decision_due_at <= self.now or driver.work():
                if self._journal:
                    self._apply(self._journal.popleft(), driver)
                elif self.desk.decision_due_at <= (now := self.now):
                    self._apply(
                        ClockTicked(id=f"tick-{self._seq}", key="clock", occurred_at=now, observed_at=now), driver
                    )
            self.now += NS_PER_S

    def _apply(self, entry: Event, driver: Driver) -> None:
        desk = self.desk
        self._seq = self._seq + 1
        for event in step(desk, replace(entry, seq=self._seq, book="week")):
            self.decided.append(event)
            if isinstance(event, (OrderRequested, CancelRequested)):
                driver.submit(event)
        if desk.closed_bars:
            self._host.answer(
                [(desk.instrument_list[0], bar) for bar in desk.closed_bars], desk.now, self._journal.append
            )

    @property
    def dust(self) -> list[Decimal]:
        """The remainders of less than a lot that the book has written off. They are still at the venue."""
        adjusted = (event for event in self.reported if isinstance(event, PositionAdjusted))
        return [-each.quantity for each in adjusted if each.reason == "dust" and -each.quantity < self.market.lot_size]

    @property
    def complaints(self) -> list[str]:
        """The differences that the executor found, and the events that it wrote twice."""
        repeats = [name for name, count in Counter(event.id for event in self.reported).items() if count > 1]
        return [event.text for event in self.reported if isinstance(event, DifferenceFound)] + repeats

    def by_ledger(self) -> Totals:
        """Return the totals from the venue's ledger. Fees in the coin count at their trade's price, and dust as 0."""
        engine = self.engine
        market = self.market
        worth = {market.quote: Decimal(1), "BNB": engine.fee_price}
        last = engine.quotes[market.instrument].bid
        traded_at = {fill.id: fill.price for fill in engine.fills}
        pnl = engine.unrealized(market.instrument)
        fees = Decimal(0)
        funding = Decimal(0)
        for entry in engine.account.ledger:
            if entry.kind != "deposit":
                pnl += entry.amount * worth.get(entry.currency, last)
            if entry.kind == "fee":
                fees -= entry.amount * worth.get(entry.currency, traded_at[entry.trade])
            if entry.kind == "funding":
                funding -= entry.amount
        return Totals(pnl - sum(self.dust) * last, fees, funding, len(engine.fills))

    def by_book(self) -> Totals:
        """Return the totals from the desk's accounts."""
        changes = [event for event in self.decided if isinstance(event, PositionChanged)]
        funding = -sum((change.realised_pnl for change in changes if change.reason == "funding"), Decimal(0))
        fills = sum(not change.reason for change in changes)
        return Totals(valuation.equity(self.desk) - self.desk.book.cash, self.desk.accounts.fees, funding, fills)


def main() -> None:
    """Run every case and print both sides."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hours", type=int, default=168)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--case", choices=CASES, action="append", help="default: all, about two CPU minutes each")
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # one for each injected fault
    differ = False
    for case in options.case or CASES:
        week = Week(case, options.seed)
        week.run(options.hours)
        hits = sum(order.triggered for order in week.engine.orders.values())
        print(f"{case}: {options.hours} hours, {week.faults.struck.total()} faults, {hits} stops and take-profits hit")
        for side, totals in (("ledger", week.by_ledger()), ("book", week.by_book())):
            print(
                f"  {side:7}", *(f"{name} {Decimal(value).normalize():f} " for name, value in totals._asdict().items())
            )
        print("  events ", dict(Counter(type(event).__name__ for event in week.reported)), flush=True)
        for complaint in week.complaints:
            print(f"  problem: {complaint}")
        if week.dust:
            print(f"  both sides value {sum(week.dust):f} {week.market.base} of dust at 0")
        differ |= week.by_ledger() != week.by_book() or bool(week.complaints)
    sys.exit(int(differ))


if __name__ == "__main__":
    main()
