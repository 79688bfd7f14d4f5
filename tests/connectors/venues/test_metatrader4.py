"""The executor through the bridge for MetaTrader 4. Tickets that we simulate take the place of the expert advisor."""

import json
import runpy
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import VenueError
from quorum.testkit.venue.metatrader import LOGIN, OFFSET_S
from quorum.testkit.venue.server import ResponseError
from tests.support.agents.executor.case import buy, close, outwait
from tests.support.agents.executor.invariants import is_protected, owned
from tests.support.agents.executor.world import World
from tests.support.architecture.tree import ROOT
from tests.support.connectors.venues.rig import CFD, Rig, metatrader_rig

MT4, BRIDGE = (runpy.run_path(str(ROOT / f"examples/metatrader{name}.py")) for name in ("4", "_bridge"))


class Advisor:
    """Shows each of the engine's orders as a ticket. The bridge restarts before every request, unless `stays_up`."""

    def __init__(self, rig: Rig, folder: Path) -> None:
        self.rig = rig
        self.folder = folder
        self.allows_close_by = True
        self.stays_up = False
        self.loses = ""
        self.tickets: dict[int, Any] = {}
        self.terminal: Any = None
        rig.dialect._routes = {name: (call, self.call) for name, (call, _) in rig.dialect._routes.items()}

    @property
    def now_s(self) -> int:
        return self.rig.engine.now() // NS_PER_S + OFFSET_S

    @property
    def held(self) -> list[float]:
        return [each.sign * each.lots for each in self.tickets.values() if each.sign and not each.closed_s]

    def call(self, params: Any) -> Any:
        if not (self.stays_up and self.terminal):
            self.terminal = MT4["Terminal"](self.folder, LOGIN, lambda: self.now_s - OFFSET_S)
            self.terminal.ask = self.ask
        body = json.loads(json.dumps({"args": params["args"]}, default=float))
        raise ResponseError(*BRIDGE["call"](self.terminal, LOGIN, params["*"], body))

    def ask(self, verb: str, *words: Any) -> Any:
        answer = getattr(self, verb)(*words)
        if verb == self.loses:
            self.loses = ""
            raise OSError("no answer")
        return answer

    def change(self, number: int, **fields: Any) -> None:
        self.tickets[number] = self.tickets[number]._replace(**fields)

    def account(self) -> Any:
        for n, order in self.rig.engine.orders.items():
            if order.filled and not self.tickets[n].open_price:
                price = float(order.average_price)
                fee = -7 * float(order.filled)
                self.change(n, type=self.tickets[n].type % 2, opened_s=self.now_s, open_price=price, commission=fee)
        return {"currency": "USD", "balance": 1e6, "may_trade": 1, "tickets": list(self.tickets.values())}

    def symbol(self, name: str) -> Any:
        info = self.rig.dialect.symbol_info(name) | self.rig.dialect.symbol_info_tick(name)
        return info | {"time": self.now_s, "close_by": self.allows_close_by}

    def send(self, symbol: str, type: int, lots: str, price: str, _: int, magic: int) -> Any:
        assert 0 < magic < 2**31
        n = self.rig.dialect.order_send({"action": 5, "symbol": symbol, "type": type, "volume": lots, "price": price})[
            "order"
        ]
        if n:
            self.tickets[n] = MT4["Ticket"](n, symbol, type, float(lots), magic, self.now_s, 0.0, 0, 0.0, 0.0)
        return {"ticket": n or -1, "error": 0 if n else 134}

    def delete(self, n: int) -> Any:
        if not self.rig.engine.cancel(self.rig.engine.orders[n]):
            return {"ticket": -1, "error": 4108}
        self.change(n, closed_s=self.now_s)
        return {"ticket": n, "error": 0}

    def close_by(self, first: int, second: int) -> Any:
        small, large = sorted((self.tickets[first], self.tickets[second]), key=lambda each: each.lots)
        if rest := large.lots - small.lots:
            n = 1000 + len(self.tickets)
            self.tickets[n] = large._replace(number=n, lots=rest, magic=self.tickets[first].magic)
        for n, lots in ((first, small.lots), (second, 0.0)):
            self.change(n, lots=lots, closed_s=self.now_s, close_price=self.tickets[second].open_price)
        return {"ticket": first, "error": 0}

    def trades(self) -> list[str]:
        with suppress(VenueError):
            self.rig.venue.trades(self.rig.instrument, 0)
        return [f"{t.side} {t.quantity} {t.price} {t.fee + 0}" for t in self.rig.venue.trades(self.rig.instrument, 0)]


@pytest.fixture
def advisor(tmp_path: Path) -> Iterator[Advisor]:
    with metatrader_rig(CFD) as rig:
        yield Advisor(rig, tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize(("loses", "is_stopped"), [("", False), ("send", True), ("close_by", True)])
def test_a_round_trip_leaves_no_ticket(advisor: Advisor, loses: str, is_stopped: bool) -> None:
    rig = advisor.rig
    advisor.loses = loses
    world = World(rig.engine, rig.venue, rig.wait)
    world.run(1)
    buy(world)
    outwait(world)
    assert (owned(world, world.key), is_protected(world, world.key), advisor.held) == (Decimal(2), True, [2])
    if is_stopped:
        rig.move(4899)
    else:
        close(world)
    outwait(world)
    assert (owned(world, world.key), advisor.held, rig.engine.resting, advisor.loses) == (Decimal(0), [], {}, "")
    assert advisor.trades() == ["buy 2 5001 14", f"sell 2 {4899 if is_stopped else 5000} 0"]


def test_what_close_by_leaves_over_is_no_trade_but_a_stop_out_is(advisor: Advisor) -> None:
    rig = advisor.rig
    advisor.stays_up = True
    for side, lots in (("buy", 3), ("sell", 1), ("sell", 4)):
        rig.place(rig.order(side, lots))
        advisor.trades()
        rig.wait(5)
    ours = ["buy 3 5001 21", "sell 1 5000 0", "sell 4 5000 14"]
    last = max(advisor.tickets)
    assert (advisor.trades(), advisor.held) == (ours, [-2])
    advisor.change(last, closed_s=advisor.now_s, close_price=5500.0)
    assert advisor.trades() == ours, "a remainder may be about to appear"
    rig.wait(2)
    assert advisor.trades() == [*ours, "buy 2 5500 0"]


def test_refusals(advisor: Advisor) -> None:
    assert advisor.rig.refusal(advisor.rig.order(quantity=100_000)) == "funds"
    advisor.allows_close_by = False
    with pytest.raises(VenueError, match="forbids Close By"):
        advisor.rig.venue.access()


def test_a_late_answer_is_not_taken_for_the_next(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ids = ["earlier"]

    def answer(_: float) -> None:
        id, *words = (tmp_path / "quorum.request").read_text().split("\t")
        result = {"words": [] if ids else words}
        (tmp_path / "quorum.answer").write_text(json.dumps({"id": ids.pop() if ids else id, "result": result}))

    with monkeypatch.context() as patch:
        patch.setitem(MT4["Terminal"].ask.__globals__, "time", type("Time", (), {"sleep": answer}))
        assert MT4["Terminal"](tmp_path, 7, lambda: 100).ask("delete", 5) == {"words": ["7", "103", "delete", "5"]}
    with pytest.raises(OSError, match="attach it to a chart"):
        MT4["Terminal"](tmp_path, 7, iter(range(0, 99, 10)).__next__).ask("account")
