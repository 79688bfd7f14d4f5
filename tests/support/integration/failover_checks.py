"""Checks of `benchmarks.failover`. They use a plain consumer and the venue's record, and none of Quorum's readers."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from decimal import Decimal
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from quorum.testkit.venue.engine import MatchingEngine

Json = dict[str, Any]
CLIENT = {
    "log_level": 0,
    "socket.timeout.ms": 3_000,
    "topic.metadata.refresh.interval.ms": 1_000,
    "metadata.max.age.ms": 900_000,
    "reconnect.backoff.max.ms": 500,
}
"""The benchmark's own clients give up on a broker soon, so that the pauses are those of Kafka and the workers."""
ANSWERS = ("OrderAccepted", "OrderRejected", "OrderFilled", "OrderCanceled", "OrderExpired")


class Witness:
    """Follows the committed records of some books."""

    def __init__(self, bootstrap: str, namespace: str, partitions: Iterable[int]) -> None:
        self._namespace = namespace
        settings = {"bootstrap.servers": bootstrap, "group.id": "witness", "enable.auto.commit": False}
        self._consumer = Consumer({**CLIENT, **settings, "isolation.level": "read_committed"})
        topics = "journal", "orders", "fills", "paper-fills"
        self._consumer.assign([TopicPartition(namespace + x, n, OFFSET_BEGINNING) for n in partitions for x in topics])
        self.events: dict[tuple[str, str], list[Json]] = defaultdict(list)
        """By book and topic; `fills` includes `paper-fills`."""
        self.filled: dict[str, list[tuple[float, str]]] = defaultdict(list)
        """By book: when each fill was written, as Unix time in s, and its order."""

    def close(self) -> None:
        self._consumer.close()

    def read(self) -> None:
        for message in self._consumer.consume(100_000, 0.2):
            if message.error() is None:  # the consumer recovers by itself
                topic = str(message.topic()).removeprefix(self._namespace).removeprefix("paper-")
                for event in map(json.loads, (message.value() or b"").splitlines()):
                    self.events[event["book"], topic].append(event)
                    if (topic, event["type"]) == ("fills", "OrderFilled"):
                        self.filled[event["book"]].append((message.timestamp()[1] / 1000, event["order"]))

    def of(self, book: str, topic: str, *types: str) -> list[Json]:
        return [event for event in self.events[book, topic] if event["type"] in types]

    def orders(self, book: str) -> dict[str, Json]:
        """Return the orders by their ids. A desk that restarts may publish one again."""
        return {order["id"]: order for order in self.of(book, "orders", "OrderRequested")}

    def has_traded(self, book: str, since_s: float) -> bool:
        """Return whether an order that the book decided after a time has been filled."""
        new = {id for id, order in self.orders(book).items() if int(order["observed_at"]) > since_s * 1e9}
        return any(order in new for _, order in self.filled[book])


def in_log(witness: Witness, book: str, acknowledged: Sequence[str]) -> list[str]:
    """Return a sentence for each input, order and answer of a book that is lost or doubled."""
    journal = witness.events[book, "journal"]
    orders = witness.orders(book)
    answers = witness.of(book, "fills", *ANSWERS)
    times = Counter(entry["id"] for entry in journal)
    inputs = [*acknowledged, *(answer["id"] for answer in answers)]
    found = [f"{id} is in the journal {times[id]} times" for id in inputs if times[id] != 1]
    if [entry["seq"] for entry in journal] != list(range(1, len(journal) + 1)):
        found.append("the journal's numbers have a gap or a repeat")
    found += [f"answer {id} was written {n} times" for id, n in Counter(x["id"] for x in answers).items() if n > 1]
    published = witness.of(book, "orders", "OrderRequested")
    found += [f"order {each['id']} has two versions" for each in published if each != orders[each["id"]]]
    answered = {answer["order"] for answer in answers}
    found += [f"order {id} was not answered" for id in orders.keys() - answered]
    found += [f"order {id} was answered, but is not on its topic" for id in answered - orders.keys()]
    filled = _totals((x["order"], x["quantity"]) for x in answers if x["type"] == "OrderFilled")
    dropped = _rightly_dropped(witness, book)
    for id, order in orders.items():
        left = Decimal(order["quantity"]) - filled[id]
        if left < 0 or (left and order["order_type"] == "market" and id not in dropped):
            found.append(f"order {id} for {order['quantity']} has fills of {filled[id]}")
    found += [f"the executor reports: {each['text']}" for each in witness.of(book, "fills", "DifferenceFound")]
    return [f"{book}: {each}" for each in found]


def _rightly_dropped(witness: Witness, book: str) -> set[str]:
    """Return the orders that have ended unfilled and were entries, were canceled by the desk, or had nothing to close.

    An entry is an offer that may lapse, and so is an exit on a signal once its `place_by` has passed. The executor's
    reason for dropping any other order does not count.
    """
    orders = witness.orders(book)
    entries = {id for id, order in orders.items() if order["role"] == "entry"}
    canceled = {each["order"] for each in witness.of(book, "orders", "CancelRequested")}
    held = Decimal(0)
    dropped = set()
    for answer in witness.of(book, "fills", *ANSWERS, "PositionAdjusted"):
        if answer["type"] in {"OrderFilled", "PositionAdjusted"}:
            held += Decimal(answer["quantity"]) * (-1 if answer.get("side") == "sell" else 1)
        elif answer["type"] != "OrderAccepted":
            is_late = answer["type"] == "OrderExpired" and _is_late(orders.get(answer["order"], {}), answer)
            if not held or is_late or answer["order"] in entries | canceled:
                dropped.add(answer["order"])
    return dropped


def _is_late(order: Json, answer: Json) -> bool:
    return 0 < int(order.get("place_by", 0)) < int(answer["observed_at"])


def at_venue(witness: Witness, book: str, venue: MatchingEngine) -> list[str]:
    """Return a sentence for each order that the venue got twice, or has filled otherwise than the journal says."""
    with venue.lock:
        placed = [(order.placement.id, order.placement.quantity - order.left) for order in venue.orders.values()]
    found = [f"the venue got {id} {n} times" for id, n in Counter(id for id, _ in placed).items() if n > 1]
    traded = _totals(placed)
    booked = _totals((each["cause"], each["quantity"]) for each in witness.of(book, "journal", "OrderFilled"))
    differing = [id for id in sorted({*traded, *booked}) if traded[id] != booked[id]]
    return found + [f"the venue has filled {traded[id]} of {id}, and the journal {booked[id]}" for id in differing]


def _totals(quantities: Iterable[tuple[str, str | Decimal]]) -> dict[str, Decimal]:
    totals: dict[str, Decimal] = defaultdict(Decimal)
    for id, quantity in quantities:
        totals[id] += Decimal(quantity)
    return totals
