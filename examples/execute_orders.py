"""An executor in one file, which fills orders on `ticks` and `bars`: python examples/execute_orders.py BOOK.

It needs only confluent-kafka and follows the contract in docs/integrate.md. At startup it rebuilds its state
from its answers and `orders`, so it may be killed at any time. `match` takes the place of a venue.
"""

import json
import math
import os
import sys
import time
from collections import OrderedDict, defaultdict
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from typing import Any, cast

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

BOOTSTRAP = os.environ.get("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:9092")
NAMESPACE = os.environ.get("QUORUM_KAFKA_NAMESPACE", "")
FILLS = "paper-fills"  # these fills are invented; those of a real account go to "fills"
LATENCY_NS = 100_000_000
"""Delay before an order can fill. By then its stop has been read."""
PRICES = ("ticks", "bars")
BATCH = 1000
"""Number of records that are read at once."""
TAIL = -2000 - BATCH
"""The client's offset for the last BATCH records of a partition. At startup, the last prices are looked for there."""
LISTING = {"lot_size": "0.0001", "tick_size": "0.01", "multiplier": "1"}
"""Smallest steps of a quantity and of a price, and the size of a contract, unless the book states them."""
MALFORMED = (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError)
"""What a malformed record raises."""
Event = dict[str, Any]


class Executor:
    """The orders of one book."""

    def __init__(self, book: str) -> None:
        """Connect. The transactional id fences off an older executor of this book that is still running."""
        self.book = book
        self.listings: dict[str, Event] = {}
        self.prices: dict[str, Event] = {}
        """The newest trade, quote or bar, by instrument."""
        self.open: dict[str, Event] = {}
        self.ended: set[str] = set()
        self.accepted: set[str] = set()
        self.opened: dict[str, Decimal] = {}
        """Fill price by order. Stops and take-profits are set at a distance from it."""
        self.positions: dict[str, Decimal] = {}
        self.lots: dict[str, OrderedDict[str, Decimal]] = defaultdict(OrderedDict)
        """By instrument: what each entry still holds, oldest first."""
        cluster = {"bootstrap.servers": BOOTSTRAP, "topic.metadata.refresh.interval.ms": 10_000}
        self.producer = Producer(cluster | {"transactional.id": f"{NAMESPACE}execute-orders-{book}"})
        self.producer.init_transactions()
        self.consumer = Consumer(
            cluster
            | {
                # Required by the client but unused: partitions are assigned manually.
                "group.id": f"{NAMESPACE}execute-orders-{book}",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "auto.offset.reset": "earliest",
                "fetch.wait.max.ms": 50,  # every other request to the broker waits for a fetch
            }
        )

    def run(self) -> None:
        """Restore the state from earlier fills and orders, then process new events until interrupted."""
        resume_at = self.read_history("books", self.process)
        self.read_history(FILLS, self.apply)
        resume_at += self.read_history("orders", self.process)
        for topic in PRICES:
            resume_at += self.read_history(topic, self.remember_price)
        self.consumer.assign(resume_at)
        look_at = 0.0
        while True:
            if time.monotonic() > look_at:
                self.follow_added_partitions()
                look_at = time.monotonic() + 5
            self.expire()
            messages = self.consumer.consume(BATCH, 0.05)
            for message in messages:
                topic = str(message.topic()).removeprefix(NAMESPACE)
                if not is_end(message):
                    read(message, self.on_price if topic in PRICES else self.process)
            if len(messages) < BATCH:  # no newer price or cancel is waiting
                self.fill_market_orders()

    def follow_added_partitions(self) -> None:
        """Read added partitions from their start. An instrument's prices may have moved there."""
        known = self.consumer.assignment()
        with suppress(KafkaException):  # no broker answers; look again later
            added = [each for topic in PRICES for each in self.partitions_of(topic) if each not in known]
            if added:
                self.consumer.incremental_assign(added)

    def partitions_of(self, topic: str, offset: int = OFFSET_BEGINNING) -> list[TopicPartition]:
        """Return all partitions of a topic."""
        name = NAMESPACE + topic
        partitions = self.consumer.list_topics(name, timeout=30).topics[name].partitions
        if not partitions:
            raise SystemExit(f"execute_orders.py: there is no topic {name} at {BOOTSTRAP}; the workers make it")
        return [TopicPartition(name, n, offset) for n in partitions]

    def read_history(self, topic: str, handle: Callable[[Event], object]) -> list[TopicPartition]:
        """Handle the existing events of a topic, and return the offsets to continue from."""
        partitions = self.partitions_of(topic, TAIL if topic in PRICES else OFFSET_BEGINNING)
        self.consumer.assign(partitions)
        behind = {each.partition for each in partitions}
        ends: dict[int, int] = {}
        resume_at: dict[int, TopicPartition] = {}
        while behind:
            message = self.consumer.poll(30)
            if message is None:
                continue
            n = cast("int", message.partition())
            offset = cast("int", message.offset())
            if not is_end(message):
                read(message, handle)
                offset += 1
            resume_at[n] = TopicPartition(NAMESPACE + topic, n, offset)

            # The client reports the end of a partition only in a pause, and a busy feed makes none.
            if n not in ends:
                _, ends[n] = self.consumer.get_watermark_offsets(resume_at[n], cached=True)
            if is_end(message) or offset >= ends[n]:
                behind.discard(n)
        return list(resume_at.values())

    # Input

    def process(self, event: Event) -> None:
        """Process the book's settings, an order or a cancel request; ignore repeated orders."""
        if event.get("book") != self.book:
            return
        if event["type"] == "BookChanged":
            self.configure(json.loads(event["settings"]))
        elif event["type"] == "CancelRequested":
            order = self.open.get(event["order"])
            if order is not None:
                self.publish("OrderCanceled", order, "end", reason=event["reason"])
        elif event["type"] == "OrderRequested" and event["id"] not in self.ended and event["id"] not in self.open:
            self.place(event)

    def configure(self, settings: Event) -> None:
        """Read the book's instruments, and exit if it trades real money."""
        if settings.get("accounts"):
            raise SystemExit(f"execute_orders.py invents fills, and {self.book} has a real account; name a paper book")
        self.listings |= {each["id"]: each for each in settings["instruments"]}

    def place(self, order: Event) -> None:
        """Accept an order unless it is too late. A venue would get its id as the client order id."""
        order["expires_at"] = int(order.get("expires_at", 0))  # a bad one raises here, and not in `expire`
        # This venue has no auctions, so an order with an `auction` waits for its `place_from` like any other.
        order["active_at"] = max(order["observed_at"] + LATENCY_NS, order.get("place_from", 0))
        if order["id"] not in self.accepted:
            if 0 < order.get("place_by", 0) < time.time_ns():
                self.publish("OrderExpired", order, "end")  # it was decided at another price
                return
            self.publish("OrderAccepted", order, "accepted")
        self.open[order["id"]] = order

    # The venue

    def remember_price(self, event: Event) -> bool:
        """Keep a trade, a quote or a bar, and return True, unless it is older than the instrument's last one."""
        for side in ("buy", "sell"):
            price_of(event, side)  # a bad one raises here, and is not kept
        event["occurred_at"] = min(event["occurred_at"], time.time_ns())
        last = self.prices.get(event["key"], event)
        if event["occurred_at"] < last["occurred_at"]:
            return False
        self.prices[event["key"]] = event
        return True

    def on_price(self, event: Event) -> None:
        """Match the open orders against a new price. An order whose level a bar has touched trades at that level."""
        if not self.remember_price(event):
            return
        for order in list(self.open.values()):
            if order["instrument"] == event["key"] and event["occurred_at"] >= order["active_at"]:
                self.match(order, self.touched_level(order, event) or price_of(event, order["side"]))

    def touched_level(self, order: Event, event: Event) -> Decimal | None:
        """Return an order's level if it lies within a bar."""
        level = self.level_of(order)
        if event["type"] != "BarClosed" or level is None:
            return None
        # The high and the low may be older than an order that arrived after the first tenth of the bar.
        has_waited = order["active_at"] <= event["occurred_at"] - event["interval_ns"] * 9 // 10
        return level if has_waited and event["low"] <= float(level) <= event["high"] else None

    def fill_market_orders(self) -> None:
        """Match market orders against the last price, because the next one may be a whole bar away."""
        for order in list(self.open.values()):
            try:
                last = self.prices.get(order["instrument"])
                if last and order["order_type"] == "market" and order["active_at"] <= time.time_ns():
                    self.match(order, price_of(last, order["side"]))
            except MALFORMED:
                self.publish("OrderCanceled", order, "end", reason="the order is malformed")

    def listed(self, order: Event, what: str) -> Decimal:
        """Return the lot size, tick size or multiplier of an order's instrument."""
        stated = self.listings.get(order["instrument"], {}).get(what)
        return Decimal(stated or LISTING[what])

    def match(self, order: Event, price: Decimal) -> None:
        """Fill as much of an order as it may trade at a price, once, and cancel the rest."""
        if order.pop("post_only", False) and order["id"] not in self.opened and self.is_reached(order, price):
            self.publish("OrderRejected", order, "end", reason="post-only, but its first price would fill it")
            return
        quantity = Decimal(order["quantity"])
        entry = order.get("protects")
        lots = self.lots[order["instrument"]]
        if (entry and entry not in lots) or not self.is_reached(order, price):
            return
        if order["order_type"] == "stop" and order["role"] == "entry":
            if self.held(order) < 0:
                self.publish("OrderCanceled", order, "end", reason="the book holds the other side")
            else:
                order.update(order_type="limit" if order.get("limit_price") else "market", trigger_price=None)
                self.match(order, price)
            return
        fillable, reason = self.fillable(order, price)
        filled = min(lots[entry] if entry else quantity, fillable) if order["id"] not in self.opened else Decimal(0)
        if filled:
            rest = quantity - filled
            self.publish(
                "OrderFilled",
                order,
                "fill",
                cause=entry or order["id"],
                side=order["side"],
                quantity=f"{filled:f}",
                price=f"{price:f}",
                fee="0",
                leaves_quantity=f"{rest:f}" if rest else "0",
            )
        if filled < quantity and not entry:  # the desk cancels the rest of a stop or take-profit
            self.publish("OrderCanceled", order, "end", reason=reason)

    def held(self, order: Event) -> Decimal:
        """Return the position on an order's side; negative if it is on the other side."""
        return self.positions.get(order["instrument"], Decimal(0)) * (1 if order["side"] == "buy" else -1)

    def is_reached(self, order: Event, price: Decimal) -> bool:
        """Return whether the price has reached the level of an order."""
        level = self.level_of(order)
        if level is None:
            return bool(order["order_type"] == "market")
        return price >= level if waits_above(order) else price <= level

    def level_of(self, order: Event) -> Decimal | None:
        """Return the price for which an order waits; None for a market order, or if its entry has not filled."""
        if fixed := order.get("trigger_price") or order.get("limit_price"):
            return Decimal(fixed)
        first = self.opened.get(order.get("protects", ""))
        if first is None:
            return None
        tick = self.listed(order, "tick_size")
        ticks = max(round(first * Decimal(order.get("trigger_pct") or 0) / 100 / tick), 1)
        distance = Decimal(order.get("trigger_distance") or ticks * tick)
        return first + (distance if waits_above(order) else -distance)

    def fillable(self, order: Event, price: Decimal) -> tuple[Decimal, str]:
        """Return the maximum quantity that an order may fill at a price, and the reason for the limit."""
        if order.get("reduce_only"):
            return max(-self.held(order), Decimal(0)), "no position left to close"
        stops = [o for o in self.open.values() if o.get("protects") == order["id"] and o["order_type"] == "stop"]
        if any(stop.get("trigger_price") and self.is_reached(stop, price) for stop in stops):
            return Decimal(0), "the price has passed its stop or take-profit"
        lot = self.listed(order, "lot_size")
        lot_value = lot * price * self.listed(order, "multiplier")
        limits = [(Decimal(order["quantity"]), "")]
        if order.get("max_notional"):
            held = max(self.held(order), Decimal(0))  # from earlier entries
            room = Decimal(order["max_notional"]) // lot_value * lot - held
            limits.append((max(room, Decimal(0)), "more would be worth more than max_notional"))
        if order.get("max_cost"):
            limits.append((Decimal(order["max_cost"]) // lot_value * lot, "the cash pays for no more"))
        return min(limits)

    def expire(self) -> None:
        """Expire the orders whose time is up."""
        now = time.time_ns()
        for order in list(self.open.values()):
            if 0 < order.get("expires_at", 0) <= now:
                self.publish("OrderExpired", order, "end")

    # Output

    def publish(self, kind: str, order: Event, what: str, **fields: str) -> None:
        """Publish an answer. Its id is made of the order and `what`, so a repeated answer counts once."""
        now = time.time_ns()
        event = {
            "type": kind,
            "id": f"{order['id']}/{what}",
            "key": order["instrument"],
            "book": self.book,
            "order": order["id"],
            "occurred_at": now,
            "observed_at": now,
            **fields,
        }
        self.producer.begin_transaction()
        self.producer.produce(NAMESPACE + FILLS, key=self.book, value=json.dumps(event))
        self.producer.commit_transaction()
        self.apply(event)

    def apply(self, event: Event) -> None:
        """Apply a published answer to the state, which is built only from these answers."""
        if event.get("book") != self.book:
            return
        if event["type"] == "OrderAccepted":
            self.accepted.add(event["order"])
        elif event["type"] == "OrderFilled":
            self.book_fill(event)
        is_complete = event["type"] == "OrderFilled" and not Decimal(event["leaves_quantity"])
        if is_complete or event["type"] in ("OrderRejected", "OrderCanceled", "OrderExpired"):
            self.ended.add(event["order"])
            self.open.pop(event["order"], None)

    def book_fill(self, fill: Event) -> None:
        """Change the position. What a fill closes comes out of its own entry, or else out of the oldest ones."""
        quantity = Decimal(fill["quantity"])
        way = 1 if fill["side"] == "buy" else -1
        before = self.positions.get(fill["key"], Decimal(0))
        lots = self.lots[fill["key"]]
        self.positions[fill["key"]] = before + way * quantity
        self.opened.setdefault(fill["order"], Decimal(fill["price"]))
        while quantity and lots and before * way < 0:
            entry = fill["cause"] if fill.get("cause") in lots else next(iter(lots))
            taken = min(quantity, lots[entry])
            quantity = quantity - taken
            lots[entry] = lots[entry] - taken
            if not lots[entry]:
                del lots[entry]
        if quantity:
            lots[fill["order"]] = quantity


def waits_above(order: Event) -> bool:
    """Return whether an order trades at or above its level, as a buy stop or a sell limit does."""
    return bool((order["order_type"] == "stop") == (order["side"] == "buy"))


def price_of(event: Event, side: str) -> Decimal:
    """Return the price of a trade or a bar, or the ask for a buyer and the bid for a seller."""
    fields = {"TradeTicked": "price", "BarClosed": "close", "QuoteTicked": "ask" if side == "buy" else "bid"}
    price = event[fields[event["type"]]]
    if not 0 < price < math.inf:  # Quorum would not book such a fill
        raise ValueError(price)
    return Decimal(repr(price))


def is_end(message: Message) -> bool:
    """Return whether this message marks the end of a partition."""
    error = message.error()
    return error is not None and error.code() == KafkaError._PARTITION_EOF  # noqa: SLF001 - the client's own name


def read(message: Message, handle: Callable[[Event], object]) -> None:
    """Handle a record's event. Anyone who writes to a topic chooses its bytes, so report a bad one and go on."""
    error = message.error()
    if error is not None:
        raise SystemExit(f"execute_orders.py: {error.str()}")
    try:
        handle(json.loads(message.value() or b""))
    except MALFORMED as fault:
        place = f"{message.topic()}/{message.partition()}/{message.offset()}"
        sys.stderr.write(f"execute_orders.py: skipped the record at {place}: {type(fault).__name__}\n")


if __name__ == "__main__":
    try:
        Executor(sys.argv[1]).run()
    except IndexError:
        sys.exit("execute_orders.py BOOK: the book's name")
    except KeyboardInterrupt:
        pass
