"""The book of a drill: sets it up, commands it, and reads from the log what has become of it."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any, TypeVar

import yaml

from quorum.connectors.files.trust import own_folder
from quorum.runtime.command_envelope import envelope
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.topics import TOPIC_OF
from quorum.storage.book.files import load_book, trust_books
from quorum.streams.journal.registry import loaded_registry
from quorum.streams.kafka.reading import read_events, read_journal
from quorum.streams.kafka.settings import Kafka, partition_of
from quorum.streams.kafka.wire import PARTITIONS_OF
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.book_view import BookView
from quorum.streams.ops.changes import request_changes
from quorum.streams.ops.commands import command
from quorum.testkit.drills.services import Services
from quorum.testkit.drills.world import INSTRUMENT, PRICE, World

BOOK, FILE = "drill", "drill.yaml"
COLLEAGUE = "ann"
"""The operator in whose name the drill sets things up."""
SET_UP_S = 300.0
"""Longest wait for one step of the set-up."""
KEY = "QUORUM_VENUE_BINANCE_DRILL_KEY"
E = TypeVar("E", bound=Event)


class Stage:
    """One book in a namespace of its own, with its workers."""

    def __init__(self, kafka: Kafka, folder: Path, url: str, world: World, stopping: threading.Event) -> None:
        """`url` is where `world` answers."""
        self.kafka, self.folder, self.url, self.world, self._stopping = kafka, folder, url, world, stopping
        self.services = Services(folder)
        self.services.configure(QUORUM_KAFKA_BOOTSTRAP=kafka.bootstrap)
        self.settings: dict[str, Any] = {
            "name": BOOK,
            "currency": "USDT",
            "cash": 10_000,
            "mark_every_min": 1,
            "instruments": [{"id": INSTRUMENT, "lot_size": 0.00001, "tick_size": 0.01, "shortable": False}],
            "features": {"bar_s": 5},
            "strategy": {"rule": "none"},
            "risk": {"manual_trades": True, "order_pct": 80, "max_position_pct": 90, "max_exposure_pct": 90},
        }

    # Setting up

    def write(self, name: str, content: object) -> None:
        """Write a text, or settings as YAML, into the drill's folder."""
        text = content if isinstance(content, str) else yaml.safe_dump(content, sort_keys=False)
        (self.folder / name).write_text(text, encoding="utf-8")

    def apply(self, **sections: Any) -> None:  # noqa: ANN401 - a book's settings
        """Merge settings into the book's file, and apply it."""
        for name, section in sections.items():
            self.settings[name] = self.settings.get(name, {}) | section
        self.write(FILE, self.settings)
        own_folder(self.folder)
        book = load_book(self.folder / FILE)
        trust_books([book])
        request_changes(KafkaLog(self.kafka), [book], COLLEAGUE)

    def start(self, *roles: str, **sections: Any) -> None:  # noqa: ANN401
        """Start the book with the usual workers and `roles`, and wait until it runs."""
        self.apply(**sections)
        paper = () if "accounts" in sections else ("executor",)
        for role in ("sequencer", "desk", *paper, *roles):
            self.services.add(role, "--worker", role, *(["--from", "earliest"] if role == "sequencer" else []))
        self.services.add("alerts", "alerts.yaml", "--worker", "alerts")
        self.wait("the book runs", lambda: self.view().state(time.time_ns()) not in ("no worker", "behind"))

    def start_trading(self, **sections: Any) -> None:  # noqa: ANN401
        """Start the book on paper, and open a position."""
        self.start(**sections)
        self.open_position()

    def start_with_account(self) -> None:
        """Start the book with an account at the drill's exchange, and open a position there."""
        dialect = self.world.exchange.dialect
        self.services.configure(**{KEY: dialect.key, "QUORUM_VENUE_BINANCE_DRILL_SECRET": dialect.secret})
        limits = dict.fromkeys(("max_order_notional", "max_position_notional", "max_daily_loss"), 10_000)
        self.start(accounts={"drill": {"exchange": "binance", "profile": "drill", "max_orders_per_day": 20, **limits}})
        self.services.add("executor", FILE, "--venue", "drill", "--confirm", BOOK)
        self.open_position()
        self.wait("the stop rests at the venue", lambda: bool(self.world.exchange.engine.resting))

    def request(self, quantity: str) -> None:
        """Ask for a long position with a distant stop."""
        terms: dict[str, Any] = {"max_quantity": Decimal(quantity), "stop_price": 0.8 * PRICE, "reason": ""}
        asked = TradeRequested(**envelope(BOOK, "trade", COLLEAGUE), instrument=INSTRUMENT, target="long", **terms)
        command(KafkaLog(self.kafka), asked, SET_UP_S / 10)

    def open_position(self) -> None:
        """Buy, and wait for the fill and its stop. A request that comes too early or too late is repeated."""

        def is_open() -> bool:
            view = self.view()
            if not view.projection.positions and not view.projection.orders and view.state(time.time_ns()) == "running":
                self.request("0.15")
            return bool(view.projection.positions and view.projection.orders)

        self.wait("a position is open", is_open)

    def wait(self, what: str, is_done: Callable[[], bool]) -> None:
        """Wait for a step of the set-up. Raises QuorumError if it does not come, and KeyboardInterrupt on a signal."""
        until = time.monotonic() + SET_UP_S
        while not is_done():
            if self._stopping.wait(1.0):
                raise KeyboardInterrupt
            if time.monotonic() > until:
                logs = {path.stem: path.read_text("utf-8").splitlines() for path in sorted(self.folder.glob("logs/*"))}
                last = "; ".join(f"{name}: {lines[-1][:300]}" for name, lines in logs.items() if lines)
                raise QuorumError(f"the drill waited {SET_UP_S:g} s in vain until {what}; the logs end with {last}")

    # Reading the log

    def view(self) -> BookView:
        """Return the book as `quorum status` shows it."""
        with KafkaLog(self.kafka).watcher() as watcher:
            return watcher.overview.books.get(BOOK) or BookView(book=BOOK)

    def book(self) -> Book | None:
        """Return the settings in force; None if the book has been retired."""
        return next((book for book in loaded_registry(KafkaLog(self.kafka)).books if book.name == BOOK), None)

    def journal(self, kind: type[E], since: int = 0) -> list[E]:
        """Return the book's journal entries of a type that were observed after `since`, in ns."""
        entries = (entry for record in read_journal(self.kafka, BOOK) for entry in record)
        return [each for each in entries if isinstance(each, kind) and each.observed_at > since]

    def emitted(self, kind: type[E]) -> Iterator[E]:
        """Yield the book's events of a type, from their own topic."""
        topic = TOPIC_OF[kind]
        events = read_events(self.kafka, topic, partition_of(BOOK) % PARTITIONS_OF[topic], kind)
        return (event for event in events if event.book == BOOK)
