"""Runs `quorum live` through a month, and notes what the venue holds.

The process runs second by second while it trades, starts, stops or recovers. Otherwise the clock jumps to the next
moment of interest, at which all timers that have fallen due fire once.
"""

import io
import json
import os
import random
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, redirect_stderr, redirect_stdout
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import typer

from quorum.cli.live.live import live
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.topics import ORDERS, REQUESTS
from quorum.streams.transports.embedded.store import SqliteStore
from quorum.testkit.venue.server import HttpRequest, HttpResponse
from tests.support.months.books import ALERTS, CASES, FEEDS, NAME, NEWS_POLL_NS, URL
from tests.support.months.machine import Machine
from tests.support.months.markets import FUNDING_NS, FUNDING_RATE
from tests.support.months.seams import connected
from tests.support.months.trouble import Trouble, draw
from tests.support.months.world import World

DAYS = 28
BOOKS = ("stocks", "perpetuals", "news", "stocks", "news")
"""Seeds take turns. A month of perpetuals has more bars and fills than the other four together."""
BUSY_S = 1
RECOVERY_S = 10
"""Seconds without a jump after an order or a question, and after trouble."""
AFTER_TROUBLE_S = (0, 20, 35, 50, 66, 130, 310, 340)
SETTLED_NS = 6 * NS_PER_MIN
"""Time that the book gets after trouble. A feed asks for a very late candle every five minutes."""
GLANCES = 0.05
"""Share of the highs and lows at which the process runs, and so sees a quote."""


class Sample(NamedTuple):
    """What the venue holds of an instrument."""

    at: int
    quantity: float
    weight: float
    """Its share of the account's equity."""
    stops: list[float]


class Month:
    """A seed decides the book, unless that is named, the period and the trouble. All files go into `folder`."""

    def __init__(self, seed: int, folder: Path, days: int = DAYS, book: str = "", *, is_calm: bool = False) -> None:
        self.seed = seed
        self.folder = folder
        self.book = book or BOOKS[seed % len(BOOKS)]
        self._rng = rng = random.Random(seed)
        self.market = market = CASES[self.book].market(rng, days)
        self.troubles = [] if is_calm else sorted(draw(rng, market))
        self._fatal_order = 0 if is_calm else rng.randint(3, 12)
        """The process is killed between the venue's taking this order and its answer."""
        self.machine = machine = Machine(min(bars[0].start for bars in market.bars.values()))
        self.world = World(market, self.troubles, lambda: machine.now)
        self.samples: dict[str, list[Sample]] = defaultdict(list)
        self._store = SqliteStore(folder / "paper" / NAME)
        self._stopping: threading.Event | None = None
        """The signal of the process that runs."""
        self._busy_until = 0
        self._was_suspended = False
        keys = {"KEY": self.world.dialect.key, "SECRET": self.world.dialect.secret}
        self.environment = {
            **{f"QUORUM_VENUE_{venue}_{name}": keys[name] for venue in ("ALPACA", "BINANCEUSDM") for name in keys},
            **{f"XDG_{kind}_HOME": str(folder / "home") for kind in ("STATE", "CONFIG", "DATA")},
            "QUORUM_PAPER_DIR": str(folder / "paper"),
            "QUORUM_ALERT_URL": f"{URL}/alerts",
            "QUORUM_ALERT_SECRET": "s" * 32,
        }

    def run(self) -> None:
        """Trade the month. Raises whatever ends the process, or crashes one of its parts."""
        case = CASES[self.book]
        machine = self.machine
        agenda = defaultdict(list)
        (self.folder / "rule.py").write_text(case.code)
        for name, content in (("book", case.settings), ("alerts", ALERTS), ("feeds", {"feeds": FEEDS})):
            (self.folder / f"{name}.yaml").write_text(json.dumps(content))
        for at, action in self._agenda():
            agenda[at].append(action)
        random.seed(self.seed)  # for the pauses between retries
        with (
            patch.dict(os.environ, self.environment, clear=True),
            redirect_stdout(io.StringIO()),
            redirect_stderr(io.StringIO()),
            closing(self._store),
            connected(machine, self._answer, self._latency_s, lambda: self._stopping or threading.Event()),
        ):
            for at, actions in sorted(agenda.items()):
                while machine.now < self._busy_until and machine.now + NS_PER_S < at:
                    self._step(machine.now + NS_PER_S, ())
                self._step(at, actions)

    def _agenda(self) -> Iterator[tuple[int, Callable[[], object]]]:
        market = self.market
        for name, bars in market.bars.items():
            for bar in bars:
                yield from ((at, partial(self._trade, name, x, is_gap=at == bar.opens)) for at, x in bar.path())
            for at in () if market.has_stocks else range(market.start, market.end, FUNDING_NS):
                yield at, partial(self.world.engine.pay_funding, name, FUNDING_RATE)
        yield from ((at, self._stay) for at in self._moments() if self._begins_at <= at < market.end)
        yield from ((each.end, partial(self._stay, RECOVERY_S)) for each in self.troubles)
        yield market.end, partial(self._stay, RECOVERY_S)
        yield market.end + NS_PER_MIN, self._stay
        for bar in market.grid[1:]:
            starts = bar.opens, *(each.end for each in self.troubles if bar.opens < each.end < bar.closes - SETTLED_NS)
            yield from ((at + SETTLED_NS, self._sample) for at in starts)
            yield bar.closes - NS_PER_S, self._sample

    @property
    def _begins_at(self) -> int:
        return self.market.start + 2 * NS_PER_S

    def _moments(self) -> Iterator[int]:
        """Yield the times at which the process runs, even if nothing has happened."""
        for before, bar in pairwise([self.market.grid[0], *self.market.grid]):
            is_troubled = any(x.instrument and x.start <= bar.end and before.end <= x.end for x in self.troubles)
            if is_troubled:
                after_s = [2, 10, 32, 46, 61, 125]
            elif self.market.has_stocks:
                after_s = [2, 46]
            else:
                after_s = [2]
            yield from (bar.end + each * NS_PER_S for each in after_s)
            yield from (at for at, _ in bar.path()[1:3] if self._rng.random() < GLANCES)
            if self.market.has_stocks:
                yield from (bar.opens + each * NS_PER_S for each in (*[-1_800] * is_troubled, -60, 0, 2, 15))
                yield bar.closes - NS_PER_S
        for each in self.market.headlines:
            others = (*(x.at for x in self.market.headlines if x != each), *(bar.end for bar in self.market.grid))
            has_just_polled = any(0 <= each.at - at <= 2 * NEWS_POLL_NS for at in others)
            yield from (each.at, each.at + NEWS_POLL_NS + 5 * NS_PER_S)[: 1 + has_just_polled]
        for trouble in self.troubles:
            yield from (trouble.start + each * NS_PER_S for each in (-1, 0, 30, 90))
            yield from (trouble.end + each * NS_PER_S for each in AFTER_TROUBLE_S)

    def _step(self, at: int, actions: Sequence[Callable[[], object]]) -> None:
        machine = self.machine
        world = self.world
        machine.move(at, is_running=bool(self._stopping) and not self._was_suspended)
        for action in actions:
            action()
        self._was_suspended = bool(world.during("suspend"))
        if at > self._busy_until or self._was_suspended:
            return
        self._supervise()
        machine.settle()
        newest = map(self._store.last, (ORDERS, REQUESTS)) if self._store.exists else ()
        if any(row and row.written_at == at for row in newest):
            self._stay(BUSY_S)

    def _supervise(self) -> None:
        """Start, stop or kill the process."""
        is_off = self.world.during("restart", "kill -9") or self.machine.now >= self.market.end
        if self._stopping and self.world.during("kill -9"):
            self.machine.kill()
        elif self._stopping and is_off:
            self._stopping.set()
            self._stay(1)
        elif not self._stopping and not is_off:
            self._stopping = threading.Event()
            self.machine.spawn(self._live)
            self._stay(RECOVERY_S)

    def _live(self) -> None:
        app = typer.Typer()
        folder = self.folder
        app.command()(live)
        options = ["--yes", "--confirm", NAME, "--key-cannot-withdraw", "--venue-url", URL]
        files = [f"--{name}={folder / name}.yaml" for name in ("alerts", *["feeds"] * bool(self.market.headlines))]
        try:
            app([str(folder / "book.yaml"), *options, *files], standalone_mode=False)
        finally:
            self._stopping = None

    def _stay(self, seconds: int = 0) -> None:
        """Let the process run now, and for some seconds more."""
        self._busy_until = max(self._busy_until, self.machine.now + seconds * NS_PER_S)

    def _answer(self, request: HttpRequest) -> HttpResponse:
        response = self.world.answer(request)
        now = self.machine.now
        if request.method != "GET" and "order" in request.path.lower() and response.status < 400:
            self._stay(BUSY_S)
            if 0 < self._fatal_order <= len(self.world.engine.orders):
                self._fatal_order = 0
                self.troubles.append(Trouble(now, now + 5 * NS_PER_S, "kill -9"))
                self._stay(60)
                self.machine.kill()
        return response

    def _latency_s(self) -> int:
        """Return how long a feed's request takes. After trouble that varies, so that the answers come in any order."""
        if not any(0 <= self.machine.now - each.end < 2 * NS_PER_MIN for each in self.troubles):
            return 0
        if seconds := self._rng.choice((0, 0, 1)):
            self._stay(seconds)
        return seconds

    def _trade(self, name: str, price: float, *, is_gap: bool) -> None:
        fills = len(self.world.engine.fills)
        self.world.move(name, price, is_gap=is_gap)
        if len(self.world.engine.fills) > fills:
            self._stay(BUSY_S)

    def _sample(self) -> None:
        engine = self.world.engine
        equity = sum([*engine.account.balances.values(), *map(engine.unrealized, engine.markets)])
        for name in self.market.bars:
            held = float(engine.position(name))
            weight = float(engine.position(name) * engine.quotes[name].bid / equity)
            self.samples[name].append(Sample(self.machine.now, held, weight, [*map(float, self.world.stops(name))]))
