"""An executor in one file, which fills orders at the last price on `ticks`: python examples/execute_orders.py BOOK.

It needs only confluent-kafka and follows the contract in docs/guides/executing.md. At startup it rebuilds its state
from its answers and `orders`, so it may be killed at any time. `match` takes the place of a venue.
"""

import json
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from typing import Any, cast

from confluent_kafka import OFFSET_END, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

BOOTSTRAP = os.environ.get("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:9092")
NAMESPACE = os.environ.get("QUORUM_KAFKA_NAMESPACE", "")
FILLS = "paper-fills"  # these fills are invented; those of a real account go to "fills"
LATENCY_NS = 100_000_000
"""Delay before an order can fill. By then its stop has been read."""
LOT = Decimal("0.0001")
TICK = Decimal("0.01")
"""Smallest steps of a quantity and of a price. A venue lists them for each instrument, with the size of a contract."""
Event = dict[str, Any]


class Executor:
    """The orders of one book."""

    def __init__(self, book: str) -> None:
        """Connect. The transactional id fences off an older executor of this book that is still running."""
        self.book = book
        self.open: dict[str, Event] = {}
        self.ended: set[str] = set()
        self.accepted: set[str] = set()
        self.opened: dict[str, Decimal] = {}
        """Fill price by order. Stops and take-profits are set at a distance from it."""
        self.positions: dict[str, Decimal] = {}
        self.lots: dict[str, dict[str, Decimal]] = {}
        """By instrument: what each entry still holds, oldest first."""
        self.resume_at: list[TopicPartition] = []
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
            }
        )

    def run(self) -> None:
        """Restore the state from earlier fills and orders, then process new events until interrupted."""
        self.read_history("books", self.process)
        books = self.resume_at
        self.read_history(FILLS, self.apply)
        self.read_history("orders", self.process)
        self.consumer.assign([*books, *self.resume_at, *self.partitions_of("ticks", OFFSET_END)])
        look_at = 0.0
        while True:
            if time.monotonic() > look_at:
                self.follow_added_partitions()
                look_at = time.monotonic() + 5
            self.expire()
            message = self.consumer.poll(0.1)
            if message is not None and not is_end(message):
                read(message, self.on_tick if message.topic() == f"{NAMESPACE}ticks" else self.process)

    def follow_added_partitions(self) -> None:
        """Read partitions that were added to `ticks` from their start. An instrument's prices may have moved there."""
        known = self.consumer.assignment()
        with suppress(KafkaException):  # no broker answers; look again later
            if added := [each for each in self.partitions_of("ticks", 0) if each not in known]:
                self.consumer.incremental_assign(added)

    def partitions_of(self, topic: str, offset: int) -> list[TopicPartition]:
        """Return all partitions of a topic."""
        name = NAMESPACE + topic
        partitions = self.consumer.list_topics(name, timeout=30).topics[name].partitions
        if not partitions:
            raise SystemExit(f"execute_orders.py: there is no topic {name} at {BOOTSTRAP}; the workers make it")
        return [TopicPartition(name, n, offset) for n in partitions]

    def read_history(self, topic: str, handle: Callable[[Event], None]) -> None:
        """Handle the existing events of a topic; afterwards, `resume_at` holds the offsets to continue from."""
        partitions = self.partitions_of(topic, 0)
        self.resume_at = []
        self.consumer.assign(partitions)
        while len(self.resume_at) < len(partitions):
            message = self.consumer.poll(30)
            if message is not None and is_end(message):
                partition = cast("int", message.partition())
                offset = cast("int", message.offset())
                self.resume_at.append(TopicPartition(NAMESPACE + topic, partition, offset))
            elif message is not None:
                read(message, handle)

    # Input

    def process(self, event: Event) -> None:
        """Process the book's settings, an order or a cancel request; ignore repeated orders."""
        if event.get("book") != self.book:
            return
        if event["type"] == "BookChanged" and json.loads(event["settings"]).get("accounts"):
            raise SystemExit(f"execute_orders.py invents fills, and {self.book} has a real account; name a paper book")
        if event["type"] == "CancelRequested":
            order = self.open.get(event["order"])
            if order is not None:
                self.publish("OrderCanceled", order, "end", reason=event["reason"])
        elif event["type"] == "OrderRequested" and event["id"] not in self.ended | self.open.keys():
            self.place(event)

    def place(self, order: Event) -> None:
        """Accept an order unless it is too late. A venue would get its id as the client order id."""
        order["expires_at"] = int(order.get("expires_at", 0))  # a bad one raises here, and not in `expire`
        if order["id"] not in self.accepted:
            if 0 < order.get("place_by", 0) < time.time_ns():
                self.publish("OrderExpired", order, "end")  # it was decided at another price
                return
            self.publish("OrderAccepted", order, "accepted")
        self.open[order["id"]] = order

    # The venue

    def on_tick(self, tick: Event) -> None:
        """Match every open order against a new price: buyers pay the ask, sellers get the bid."""
        last = tick.get("price")
        ask, bid = (last, last) if last is not None else (tick["ask"], tick["bid"])
        for order in list(self.open.values()):
            # This venue has no auctions, so an order with an `auction` waits for its `place_from` like any other.
            active_at = max(order["observed_at"] + LATENCY_NS, order.get("place_from", 0))
            if order["instrument"] == tick["key"] and tick["observed_at"] >= active_at:
                self.match(order, Decimal(repr(ask if order["side"] == "buy" else bid)))

    def match(self, order: Event, price: Decimal) -> None:
        """Fill as much of an order as it may trade at a price, once, and cancel the rest."""
        if order.pop("post_only", False) and order["id"] not in self.opened and self.is_reached(order, price):
            self.publish("OrderRejected", order, "end", reason="post-only, but its first price would fill it")
            return
        quantity = Decimal(order["quantity"])
        entry = order.get("protects")
        lots = self.lots.setdefault(order["instrument"], {})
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
        if order["order_type"] == "market":
            return True
        waits_above = (order["order_type"] == "stop") == (order["side"] == "buy")
        if fixed := order.get("trigger_price") or order.get("limit_price"):
            level = Decimal(fixed)
        else:
            first = self.opened[order["protects"]]
            ticks = max(round(first * Decimal(order.get("trigger_pct") or 0) / 100 / TICK), 1)
            distance = Decimal(order.get("trigger_distance") or ticks * TICK)
            level = first + (distance if waits_above else -distance)
        return price >= level if waits_above else price <= level

    def fillable(self, order: Event, price: Decimal) -> tuple[Decimal, str]:
        """Return the maximum quantity that an order may fill at a price, and the reason for the limit."""
        if order.get("reduce_only"):
            return max(-self.held(order), Decimal(0)), "no position left to close"
        stops = [o for o in self.open.values() if o.get("protects") == order["id"] and o["order_type"] == "stop"]
        if any(stop.get("trigger_price") and self.is_reached(stop, price) for stop in stops):
            return Decimal(0), "the price has passed its stop or take-profit"
        limits = [(Decimal(order["quantity"]), "")]
        if order.get("max_notional"):
            held = max(self.held(order), Decimal(0))  # from earlier entries
            room = Decimal(order["max_notional"]) / price // LOT * LOT - held
            limits.append((max(room, Decimal(0)), "more would be worth more than max_notional"))
        if order.get("max_cost"):
            limits.append((Decimal(order["max_cost"]) / price // LOT * LOT, "the cash pays for no more"))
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
        lots = self.lots.setdefault(fill["key"], {})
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


def is_end(message: Message) -> bool:
    """Return whether this message marks the end of a partition."""
    error = message.error()
    return error is not None and error.code() == KafkaError._PARTITION_EOF  # noqa: SLF001 - the client's own name


def read(message: Message, handle: Callable[[Event], None]) -> None:
    """Handle a record's event. Anyone who writes to a topic chooses its bytes, so report a bad one and go on."""
    error = message.error()
    if error is not None:
        raise SystemExit(f"execute_orders.py: {error.str()}")
    try:
        handle(json.loads(message.value() or b""))
    except (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError) as fault:
        place = f"{message.topic()}/{message.partition()}/{message.offset()}"
        sys.stderr.write(f"execute_orders.py: skipped the record at {place}: {type(fault).__name__}\n")


if __name__ == "__main__":
    try:
        Executor(sys.argv[1]).run()
    except IndexError:
        sys.exit("execute_orders.py BOOK: the book's name")
    except KeyboardInterrupt:
        pass
