"""A live book whose account is at the test venue, reached through the real ccxt."""

import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any

import yaml

from quorum.books.files import load_book
from quorum.runtime.command_envelope import envelope
from quorum.schemas.base import Event, derived_event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.events.control import TradeRequested
from quorum.schemas.events.decisions import Target
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.market import QuoteTicked
from quorum.schemas.venue import Market
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka
from quorum.testkit.venue.binance.spot import BinanceSpot
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.faults import Faults
from quorum.testkit.venue.server import HttpRequest, HttpResponse, serve
from tests.support.connectors.venues.rig import PRICE, SPOT
from tests.support.integration.session import Session
from tests.support.pinned import pinned
from tests.support.streams.accounts import KEYS, REAL_BOOK

NO_BACKLOG = "from quorum.streams.workers.sequencer import numbering; numbering.BEHIND_NS *= 1000"
"""On a busy machine, a trade request could count as old and be rejected."""
JOURNAL_TIME = f"""{NO_BACKLOG}
from quorum.streams.workers.paper.executor import PaperExecutor
PaperExecutor._sent_at = lambda *_: 0
"""
"""Makes the journal's clock the only one, as in a rehearsal: an order reaches the paper venue when it is decided."""


class VenueSession(Session):
    """Workers and a venue. `on_order` is called after the venue has taken an order, before it responds."""

    live: subprocess.Popen[bytes]

    def __init__(self, kafka: Kafka, folder: Path, markets: Sequence[Market] = (SPOT,)) -> None:
        super().__init__(kafka, folder, NO_BACKLOG)
        instruments = [
            {"id": market.instrument, "tick_size": str(market.tick_size), "shortable": False} for market in markets
        ]
        self.path = folder / "real.yaml"
        self.path.write_text(yaml.safe_dump(pinned(REAL_BOOK | {"instruments": instruments})))
        self.books, self.book = [self.path], load_book(self.path)
        self.engine = MatchingEngine(markets, {"USDT": self.book.cash})
        for market in markets:
            self.engine.set_price(market.instrument, PRICE)
        self._dialect = BinanceSpot(self.engine, Faults(self.engine))
        self.on_order: Callable[[], object] = lambda: None
        self.order_requests = 0
        self.url = ""

    def answer(self, request: HttpRequest) -> HttpResponse | None:
        self.order_requests += request.method != "GET"
        before = len(self.engine.orders)
        response = self._dialect.answer(request)
        if len(self.engine.orders) > before:
            self.on_order()
        return response

    def environment(self, *arguments: str) -> dict[str, str]:
        return super().environment() | KEYS

    def executor(self, prelude: str = "") -> subprocess.Popen[bytes]:
        self._prelude = prelude
        options = "--venue", "test", "--url", self.url, "--confirm", self.book.name
        return self.start("ops", "worker", "executor", str(self.path), *options)

    def command(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "quorum.cli", *arguments]
        return subprocess.run(command, env=self.environment(), capture_output=True, text=True, check=False)

    def quote(self) -> None:
        """Produce one quote for each instrument."""
        now = time.time_ns()
        price = float(PRICE)
        quote: dict[str, Any] = {"bid": price, "ask": price, "bid_size": 9.0, "ask_size": 9.0}
        for key in self.engine.markets:
            self.send_unchanged(QuoteTicked(id=f"q/{key}", key=key, occurred_at=now, observed_at=now, **quote))
        self.wait_until_processed(self.book)

    def trade(self, target: Target, instrument: str = SPOT.instrument) -> int:
        """Ask the book for a position, and return when that was, in ns."""
        stop = None if target == "flat" else float(PRICE * Decimal("0.9"))
        fields = envelope(self.book.name, "trade", "test")
        request = TradeRequested(**fields, instrument=instrument, target=target, stop_price=stop)
        self.send_unchanged(request)
        return request.observed_at


def as_desk(kafka: Kafka, book: Book, kind: type[Event], **fields: Any) -> None:
    """Publish an event as the book's desk would. An order is a market entry, unless `fields` say otherwise."""
    if kind is BookChanged:
        fields["settings"] = settings_of(book)
    elif kind is OrderRequested:
        entry = {"instrument": SPOT.instrument, "side": "buy", "order_type": "market", "role": "entry", "approval": "a"}
        fields = {**entry, "quantity": Decimal(1), **fields}
    publisher = KafkaPublisher(kafka)
    now = time.time_ns()
    publisher.send(derived_event(kind, "test", "desk", now, book=book.name, at=now, seq=1, **fields))
    publisher.confirm()


@contextmanager
def trading(kafka: Kafka, folder: Path, markets: Sequence[Market] = (SPOT,)) -> Iterator[VenueSession]:
    """Run the venue and `quorum live`, whose paper executor must keep out, and give the book a price."""
    session = VenueSession(kafka, folder, markets)
    with serve(session.answer) as session.url, closing(session):
        session.live = session.start("live", "--executor", "paper")
        session.wait_for_clocks(session.book)
        session.quote()
        yield session
