"""The world outside the workers: feeds and operators, the venue, model providers, and the object store."""

import json
from collections.abc import Callable, Sequence
from decimal import Decimal
from typing import Any
from zlib import crc32

from msgspec.structs import replace

from quorum.connectors.models.prompts import Rendered
from quorum.connectors.models.provider import FREE, CallError, Reply
from quorum.connectors.store.protocol import checked
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.codec import encode
from quorum.schemas.errors import StoreError
from quorum.schemas.events import control
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.topics import TOPIC_OF
from quorum.schemas.venue import OrderReport, Placement, Refusal
from quorum.schemas.wire import headers_of, key_of
from quorum.testkit.venue.direct import DirectVenue
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import FAULTS, Call, Faults
from tests.support.simulation.accounts import PAIRS
from tests.support.system.kafka.broker import Broker
from tests.support.system.kernel import Kernel, ViolationError
from tests.support.system.plan import BTC, STOCK, Plan
from tests.support.system.store import MemoryStore

VENUE_FAULTS = tuple(fault for fault in FAULTS if fault not in ("skew", "forget", "liquidation", "manual_trade"))
"""Those of requests. The others change the account, and belong to the executor's own simulation."""
CALL_USD = Decimal("0.0101")
"""What a provider charges for a call: 100 tokens in and 100 out, at the plan's prices."""
WORDS = "surges falls miners exchange record fund bank halts approves demand supply ruling whale outflow".split()


class Errors:
    """Decides which requests fail, until the faults end."""

    def __init__(self, kernel: Kernel, plan: Plan) -> None:
        self._kernel = kernel
        self._plan = plan
        self.until = kernel.after(plan.duration_s)

    def rate(self, kind: str) -> float:
        return self._plan.error_rate if kind in self._plan.faults and self._kernel.now < self.until else 0.0

    def draw(self, kind: str, *symptoms: str) -> str:
        """Return one of the symptoms, or nothing if this request works."""
        kernel = self._kernel
        if kernel.random() >= self.rate(kind):
            return ""
        symptom = kernel.rng.choice(symptoms)
        kernel.note("fault", symptom, f"fault: {symptom}")
        return symptom


class Senders:
    """Feeds and operators. They retry until Kafka has their record, so the simulation appends it directly."""

    def __init__(self, broker: Broker, plan: Plan, errors: Errors, engine: MatchingEngine) -> None:
        self._broker = broker
        self._kernel = broker.kernel
        self._plan = plan
        self._errors = errors
        self._engine = engine
        self._prices = {each.id: PAIRS.get(each.id, 5_000.0) for book in plan.books for each in book.instruments}
        self._sent = 0
        self._actions = ["split", "dividend"] if STOCK in self._prices else []
        """Those that are still to come. A book takes one of each kind a day."""
        engine.set_price(BTC, Decimal(5_000))

    def start(self, book: Book) -> None:
        self._send(control.BookChangeRequested, book.name, operator="sim", settings=settings_of(book))

    def step(self) -> None:
        """Move every price. Now and then, publish news or send a command."""
        rng = self._kernel.rng
        book = self._kernel.rng.choice(self._plan.books)
        for key, price in self._prices.items():
            self._prices[key] = round(price * (1 + rng.gauss(0, 0.002)), 5 if key in PAIRS else 2)
            self._send(TradeTicked, key, price=self._prices[key], size=rng.choice([2.0, 50.0, 50.0]))
        if BTC in self._prices:
            self._engine.set_price(BTC, Decimal(str(self._prices[BTC])))
        if self._actions and rng.random() < 0.05:
            self._act(self._actions.pop(rng.randrange(len(self._actions))))
        if book.asked and rng.random() < 0.2:
            self._send(NewsPublished, "BTC", source="reuters.com", title=f"Bitcoin {' '.join(rng.sample(WORDS, 7))}")
        if rng.random() < 0.08:
            self._command(book)

    def _act(self, action: str) -> None:
        """Split the stock or pay a dividend between two prices, whatever orders and fills are under way."""
        price = self._prices[STOCK]
        value = self._kernel.rng.choice([2.0, 1.5, 0.25])
        self._prices[STOCK] = price / value if action == "split" else price - value
        self._kernel.sleep(0.1)
        self._send(CorporateActionTaken, STOCK, action=action, per_share=value)

    def _command(self, book: Book) -> None:
        rng = self._kernel.rng
        command = rng.choice(["trade", "trade", "trade", "halt", "change"])
        if command == "trade":
            fields = {"instrument": rng.choice(book.instruments).id, "target": rng.choice(["long", "long", "flat"])}
            self._send(control.TradeRequested, book.name, operator="sim", **fields)
        elif command == "halt":
            self._send(rng.choice([control.BookPaused, control.KillSwitchPulled]), book.name, operator="sim")
            resume_at = self._kernel.after(rng.uniform(1, 5))
            self._kernel.at(resume_at, lambda _: self._send(control.BookResumed, book.name, operator="sim"))
        else:
            self.start(replace(book, mark_every_min=rng.randint(1, 3)))

    def _send(self, kind: type[Event], key: str, **fields: Any) -> None:
        kernel = self._kernel
        self._sent += 1
        event = kind(id=f"input-{self._sent}", key=key, occurred_at=kernel.now, observed_at=kernel.now, **fields)
        is_punctual = isinstance(event, control.Command | CorporateActionTaken)
        symptom = self._errors.draw("bad inputs", "duplicate input", *["late input", "garbage"] * (not is_punctual))
        if symptom != "late input":
            self._append((event, encode(event)))
        if symptom:
            value = encode(event)[:-9] if symptom == "garbage" else encode(event)
            kernel.at(kernel.after(kernel.rng.uniform(0, 20)), self._append, (event, value))

    def _append(self, record: tuple[Event, bytes]) -> None:
        event, value = record
        now = self._kernel.now
        partitions = self._broker.topics[TOPIC_OF[type(event)]]
        partition = partitions[crc32(key_of(event)) % len(partitions)]
        partition.append((key_of(event), value, list(headers_of(event)), now // NS_PER_MS), None, now)


class RemoteVenue(DirectVenue):
    """The test venue behind a network. Its clock is right."""

    def __init__(self, kernel: Kernel, errors: Errors, faults: Faults, clock: Callable[[], int]) -> None:
        """`clock` is the executor's. Like every adapter, this one compares `send_by` with it."""
        super().__init__(faults.engine, faults)
        self._kernel = kernel
        self._errors = errors
        self._clock = clock

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        def place() -> list[OrderReport] | Refusal:
            skew = self._clock() - self._kernel.now
            return DirectVenue.place(self, [replace(each, send_by=each.send_by - skew) for each in placements])

        return self._call("place", place)

    def _ask[T](self, call: Call, action: Callable[[], T], instrument: str = "") -> T:
        return self._call(call, lambda: DirectVenue._ask(self, call, action, instrument))

    def _call[T](self, call: Call, action: Callable[[], T]) -> T:
        kernel = self._kernel
        kernel.point(f"venue {call}")
        kernel.sleep(kernel.rng.uniform(0.01, 0.1))
        self.faults.rates = dict.fromkeys(VENUE_FAULTS, self._errors.rate("venue errors") / 6)
        result = action()
        kernel.point(f"venue {call} done")
        return result


class Provider:
    """A hosted model that votes at random. It charges for each call that it accepts, answered or not."""

    name = "openai"

    def __init__(self, kernel: Kernel, errors: Errors) -> None:
        self._kernel = kernel
        self._errors = errors
        self.paid_at: list[int] = []

    def call(self, rendered: Rendered, correction: object, within_s: float, reply_tokens: int) -> Reply:
        kernel = self._kernel
        rng = self._kernel.rng
        symptom = self._errors.draw("model errors", "model hangs", "model throttles", "model talks nonsense")
        if symptom == "model throttles":
            raise CallError("throttled", "slow down", FREE, may_retry=True)
        self.paid_at.append(kernel.now)
        kernel.point("model call")
        kernel.sleep(within_s * 3 if symptom == "model hangs" else rng.uniform(0.2, 4))
        vote = {"reasoning": "Why not.", "key_factors": [], "risk_note": "", "confidence": 0.9}
        text = "Hello!" if symptom else json.dumps(vote | {"action": rng.choice(["BUY", "SELL", "HOLD"])})
        return Reply(arguments=text, text=text, prompt_tokens=100, reply_tokens=100)


class RemoteStore(MemoryStore):
    """The store behind a network: a request may be slow, fail, or take effect and lose its answer."""

    def __init__(self, kernel: Kernel, errors: Errors) -> None:
        super().__init__({})
        self._kernel = kernel
        self._errors = errors
        self.down_until = 0

    def put(self, key: str, data: bytes) -> None:
        """Also check that only a chain's head ever changes: a manifest may name any other object by now."""

        def put() -> None:
            if self.objects.get(checked(self.where, key), data) != data and not key.endswith("/head"):
                self._kernel.error = ViolationError("diverged", f"the lake has had two versions of {key}")
            self.objects[key] = bytes(data)

        self._call("put", put)

    def _call[T](self, name: str, action: Callable[[], T]) -> T:
        kernel = self._kernel
        symptom = self._errors.draw("store errors", "store is slow", "store fails", "store loses its answer")
        kernel.sleep(kernel.rng.uniform(1, 20) if symptom == "store is slow" else kernel.rng.uniform(0.005, 0.05))
        if symptom == "store fails" or kernel.now < self.down_until:
            raise StoreError(f"{self.where}: does not answer")
        result = action()
        kernel.point(f"store {name} done")
        if symptom == "store loses its answer":
            raise StoreError(f"{self.where}: the connection was lost")
        return result
