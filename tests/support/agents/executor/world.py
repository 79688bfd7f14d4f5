"""The real desk, the real driver and the test venue, joined by two lists for topics and a clock that tests move."""

from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.executor.messages import Request
from quorum.agents.state.orders import Order
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import step
from quorum.connectors.venues.protocol import Venue
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.control import ClockTicked, Command, TradeRequested, WriteOffRequested
from quorum.schemas.events.decisions import TradeApproved
from quorum.schemas.events.market import BarClosed, TradeTicked
from quorum.schemas.venue import Market
from quorum.strategies.host.host import CodeHost
from quorum.streams.workers.executor.driver import Driver
from quorum.testkit.venue.engine import MatchingEngine
from tests.support.agents.builders import T0, make_book
from tests.support.agents.scene import all_of

PLENTY = Decimal(10_000_000)
ACCOUNT = AccountSettings(
    max_order_notional=PLENTY, max_position_notional=PLENTY, max_orders_per_day=1000, max_daily_loss=PLENTY
)
KINDS: dict[str, dict[str, Any]] = {
    "spot": {"kind": "spot"},
    "spot with OCO": {"kind": "spot", "has_oco": True},
    "perpetual": {"kind": "perpetual", "has_reduce_only": True},
    "margin": {"kind": "margin", "min_notional": Decimal(0)},
    "future with OCO": {"kind": "future", "has_oco": True, "multiplier": Decimal(5), "min_notional": Decimal(0)},
}
MAX_CALLS_AT_ONCE = 200


def market_of(kind: str, base: str = "BTC", **changes: Any) -> Market:
    rules = {"lot_size": Decimal("0.001"), "tick_size": Decimal("0.01"), "min_notional": Decimal(5), "in_flight_s": 5}
    fields: dict[str, Any] = rules | {"maker_bps": Decimal(2), "taker_bps": Decimal(10)} | KINDS[kind] | changes
    return Market(instrument=f"{base}/USDT@x", base=base, quote="USDT", **fields)


class Clock:
    def __init__(self, now: int = T0) -> None:
        self.now = now

    def __call__(self) -> int:
        return self.now

    def advance(self, seconds: float) -> None:
        self.now += int(seconds * NS_PER_S)


class KilledError(Exception):
    """The executor's process ends here."""


class Topics:
    """One executor's connection to the topics. Opening it fences the ones before."""

    def __init__(self, world: World) -> None:
        self.world = world

    @property
    def is_fenced(self) -> bool:
        return self.world.topics is not self

    def read(self) -> list[Event]:
        return [*self.world.orders, *self.world.fills]

    def append(self, events: Sequence[Event]) -> None:
        world = self.world
        world.stall(events)
        for event in events:
            if self.is_fenced or world.dies_before(event):
                raise KilledError
            world.fills.append(decode(encode(event)))
            if world.dies_after(event):
                raise KilledError


class World:
    def __init__(
        self,
        engine: MatchingEngine,
        venue: Venue,
        advance: Callable[[float], object],
        account: AccountSettings = ACCOUNT,
        **book: Any,
    ) -> None:
        self.engine = engine
        self.venue = venue
        self.advance = advance
        self.account = account
        self.markets = {market.instrument: market for market in venue.markets()}
        """The strictest rules that each instrument has had."""
        self.key = next(iter(self.markets))
        self.has_outsiders = self.has_transfers = False
        """Whether others may trade against the book's position, and whether money was paid in or out."""
        self.has_handwritten_orders = False
        """If so, the desk only books the fills. It would close a position that no goal of its own calls for."""
        self._changed_at: dict[str, int] = {}
        self.commands: list[Command] = []
        """What the operator has asked for."""
        self.opening = dict(engine.account.balances)
        self.orders: list[Request] = []
        self.fills: list[Event] = []
        self.decisions: list[Event] = []
        self.dies_before: Callable[[Event], bool] = lambda _: False
        self.dies_after: Callable[[Event], bool] = lambda _: False
        self.stall: Callable[[Sequence[Event]], object] = lambda _: None
        """What happens while the executor waits for the log."""
        self.driver: Driver | None = None
        self._submitted = self._journaled = self._seq = 0
        hours = {"calendar": book.pop("calendar")} if "calendar" in book else {}
        instruments = [
            {"id": key, "lot_size": str(m.lot_size), "tick_size": str(m.tick_size), "multiplier": str(m.multiplier)}
            | hours
            for key, m in self.markets.items()
        ]
        self.last_prices: dict[str, Decimal] = {}
        """The desk's last price at each approval."""
        risk = {"manual_trades": True} | book.pop("risk", {})
        settings = make_book(instruments, models=book.pop("models", 0), risk=risk, **{"cash": str(PLENTY)} | book)
        self.desk = Desk(replace(settings, accounts={"x": account}))
        self._host = CodeHost(self.desk)
        bar_ns = settings.features.bar_s * NS_PER_S
        for bars in range(4, 0, -1):
            for key in self.markets:
                price = float(engine.quotes[key].bid)
                prices = {"open": price, "high": price * 1.005, "low": price * 0.995, "close": price}
                self.tell(BarClosed, key, bars * bar_ns, volume=1.0, interval_ns=bar_ns, **prices)
        self.restart()

    def tell(self, kind: type[Event], key: str, age_ns: int = 0, **fields: Any) -> None:
        """Apply an input to the desk, and let it decide."""
        self._seq += 1
        at = self.engine.clock() - age_ns
        self.record(kind(id=f"input-{self._seq}", key=key, occurred_at=at, observed_at=at, **fields))
        if closed := [(self.desk.instruments[key], bar) for bar in self.desk.closed_bars]:
            self._host.answer(closed, at, self.record)
        self._decide(at)

    def want(self, target: str, key: str = "", **terms: Any) -> None:
        """Have the desk go long, short or flat."""
        key = key or self.key
        self.tell(TradeTicked, key, price=float(self.engine.tape[key][-1].price), size=1.0)
        self.tell(TradeRequested, "book", operator="ann", instrument=key, target=target, **terms)

    def change(self, key: str = "", **rules: Any) -> None:
        """Have the venue change an instrument's rules, delist it, or list it again."""
        key = key or self.key
        engine = self.engine
        self._changed_at.setdefault(key, engine.clock())
        strictest = self.markets[key]
        if rules.get("status") == "delisted":
            engine.delist(key)
            return
        engine.markets[key] = replace(engine.markets.get(key, strictest), **rules)
        if key not in engine.quotes:
            engine.set_price(key, engine.tape[key][-1].price)
        raised = (name for name in ("lot_size", "min_quantity", "min_notional") if name in rules)
        self.markets[key] = replace(strictest, **{name: max(rules[name], getattr(strictest, name)) for name in raised})

    def has_changed(self, key: str, by: int = NEVER) -> bool:
        """Return whether the venue had changed an instrument's rules by a time."""
        return key in self._changed_at and self._changed_at[key] <= by

    def transfer(self, currency: str, amount: Decimal | int) -> None:
        self.has_transfers = True
        self.engine.account.post(self.engine.now(), "deposit", currency, Decimal(amount))

    def write_off(self, key: str = "", price: int = 0) -> None:
        self.tell(WriteOffRequested, "book", operator="ann", instrument=key or self.key, price=Decimal(price))

    def _decide(self, now: int) -> None:
        """Journal the clock events that the desk asks for."""
        for _ in range(MAX_CALLS_AT_ONCE):
            if self.desk.decision_due_at > max(now, self.desk.now):
                return
            self.record(ClockTicked(id=f"tick-{self.desk.seq}", key="book", occurred_at=now, observed_at=now))
        raise AssertionError("the desk asks for clock events without end")

    def record(self, event: Event) -> None:
        """Make an event the next entry of the journal."""
        if isinstance(event, Command):
            self.commands.append(event)
        decided = step(self.desk, replace(event, seq=self.desk.seq + 1))
        self.decisions += decided
        for approval in all_of(TradeApproved, decided):
            price = self.desk.instruments[approval.key].market.price
            self.last_prices[approval.id] = Decimal(str(price))
        self.orders += [each for each in decided if isinstance(each, Request)]

    def restart(self) -> None:
        self.topics, self._submitted = Topics(self), len(self.orders)
        self.driver = Driver("book", self.account, self.venue, self.topics, self.engine.clock)

    def journal(self) -> None:
        """Let the desk catch up with `fills`."""
        for event in self.fills[self._journaled :]:
            self.record(event)
        self._journaled = len(self.fills)
        if not self.has_handwritten_orders:
            self._decide(self.engine.clock())

    def execute(self) -> None:
        """Let the executor, if it lives, do all that is due."""
        if driver := self.driver:
            for request in self.orders[self._submitted :]:
                driver.submit(request)
            self._submitted = len(self.orders)
            try:
                assert not all(driver.work() for _ in range(MAX_CALLS_AT_ONCE)), "the executor floods the venue"
            except KilledError:
                self.driver = None

    def run(self, seconds: int, step_s: int = 1) -> None:
        for _ in range(0, seconds, step_s):
            self.execute()
            self.journal()
            self.advance(step_s)

    def working(self) -> dict[str, Order]:
        """Return the orders that the desk counts as working."""
        return {
            id: x
            for each in self.desk.instrument_list
            for id, x in (each.orders.working | each.orders.protective).items()
        }

    def booked(self, index: int = 0) -> Decimal:
        """Return the desk's position in an instrument."""
        return self.desk.instrument_list[index].position.quantity

    def open_breaker(self) -> str:
        """Return the name of a breaker that is open on the whole book, or an empty string."""
        return next((name for name, each in self.desk.breakers.restrictions.items() if each.source == "breaker"), "")

    def written[E: Event](self, kind: type[E]) -> list[E]:
        return [event for event in (*self.fills, *self.decisions) if isinstance(event, kind)]
