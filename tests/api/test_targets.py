"""Another program is the strategy of an embedded book. A refusal causes no order, and says why."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import pytest
from msgspec.structs import replace

from quorum.api.security.credentials import SCOPES
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.targets import TargetsStated
from tests.support.api.serving import Server, serving
from tests.support.api.targets import BLOCKS, BOOK, COIN, URL
from tests.support.patience import wait_for
from tests.support.streams.transports.embedded.rig import Rig, running

pytestmark = pytest.mark.slow


@dataclass
class Live:
    rig: Rig
    server: Server

    def price(self, price: float) -> None:
        for _ in range(3):
            self.rig.now = max(self.rig.now + NS_PER_S, time.time_ns())
            self.rig.send(TradeTicked(**self.rig.stamp(), key=COIN, price=price, size=1e6))
            self.rig.host.turn()

    def during[T](self, call: Callable[[], T]) -> T:
        """Let the book take turns until a client has its answer."""
        with ThreadPoolExecutor(1) as pool:
            answer = pool.submit(call)
            while not wait([answer], 0.02).done:
                self.rig.now = max(self.rig.now + NS_PER_S // 10, time.time_ns())
                self.rig.host.turn()
            return answer.result()

    def body(self, size: float, instrument: str = COIN, **fields: Any) -> dict[str, Any]:
        legs = [{"size": size, "levels": {"stop_pct": 2}} if size else {"size": 0}]
        return {"bar_end": self.rig.now, "targets": [{"instrument": instrument, "legs": legs}]} | fields

    def post(self, body: dict[str, Any]) -> httpx2.Response:
        return self.during(lambda: self.server.client("strategy").post(f"{URL}?wait_s=30", json=body))

    def orders(self) -> list[str]:
        self.price(100.0)
        return [each.role for each in self.rig.events(OrderRequested)]


@pytest.fixture
def live() -> Iterator[Live]:
    with running(BOOK, time.time_ns()) as rig, serving(event_log=rig.log) as server:
        (both := Live(rig, server)).price(100.0)
        wait_for(lambda: any(x.state_at(x.last_seq).instruments[0].price for x in server.sources.live().values()))
        yield both


def test_a_target_for_the_close_is_filled_on_paper_then_and_passes_the_audit(live: Live, tmp_path: Path) -> None:
    body = live.body(1)
    body["targets"][0]["legs"][0]["at"] = "close"
    live.rig.now = body["bar_end"] = (close := (live.rig.now // NS_PER_DAY + 2) * NS_PER_DAY) - 20 * NS_PER_MIN
    live.price(100.0)
    assert live.post(body).json()["status"] == "accepted"
    assert live.orders() == []
    live.rig.now = close - 10 * NS_PER_MIN
    assert live.orders() == ["stop", "entry"]
    assert not live.rig.position
    live.rig.now = close - 30 * NS_PER_S
    assert (live.orders(), live.rig.position > 0) == (["stop", "entry"], True)
    live.rig.audit(tmp_path / "run")


def test_the_documented_program_trades_once_and_passes_the_audit(live: Live, tmp_path: Path) -> None:
    script = BLOCKS["sh"].replace("http://127.0.0.1:8600", live.server.url)
    env = os.environ | {"QUORUM_TOKEN": live.server.token("strategy"), "no_proxy": "*"}
    for _ in range(2):
        assert b'"accepted"' in live.during(lambda: subprocess.check_output(["/bin/sh", "-ec", script], env=env))
        assert (live.orders(), live.rig.position > 0) == (["stop", "entry"], True)
    assert live.post(live.body(0)).json()["id"].startswith("token:bot/")
    assert [live.orders()[-1], live.rig.position] == ["exit", 0]
    live.rig.audit(tmp_path / "run")


def test_malformed_and_superseded_targets_cause_no_order(live: Live) -> None:
    first = live.body(0, epoch=2)
    assert live.post(first).status_code == 200
    one_wrong = live.body(1)["targets"] + live.body(1, "ETH/USD@x")["targets"]
    for body, status, words in (
        ({"targets": first["targets"]}, 422, "bar_end"),
        (live.body(1, saw=1), 422, "saw"),
        (live.body(1, targets=[]), 422, "targets"),
        (live.body(1, targets=[{"instrument": COIN, "legs": [{"size": 1, "limit": -1}]}]), 422, "limit"),
        (live.body(11, epoch=2), 409, "from -10 to 10"),
        (live.body(1, epoch=2, targets=one_wrong), 409, "does not trade ETH"),
        (live.body(1, epoch=1), 409, "has taken over"),
        (live.body(1, epoch=2, bar_end=first["bar_end"] - 1), 409, "a newer answer"),
        (live.body(1, epoch=2, bar_end=first["bar_end"] + 600 * NS_PER_MIN), 409, "future"),
    ):
        answer = live.post(body)
        assert (answer.status_code, words in answer.text) == (status, True), answer.text
    assert live.orders() == []


def test_late_targets_open_nothing_and_say_so(live: Live) -> None:
    assert "can only reduce" in live.post(live.body(1, bar_end=live.rig.now - 10 * NS_PER_MIN)).json()["warnings"][0]
    assert live.orders() == []
    long = live.body(1)
    assert live.post(long).json()["warnings"] == []
    live.price(100.0)
    live.price(97.0)
    assert "overtaken (stop)" in live.post(long).json()["warnings"][0]
    assert [live.orders(), live.rig.position] == [["stop", "entry"], 0]


def test_only_its_scope_reaches_only_a_book_that_expects_it(live: Live) -> None:
    assert live.server.stranger().post(URL, json=live.body(1)).status_code == 401
    assert "scope strategy" in live.server.client(*SCOPES - {"strategy"}).post(URL, json=live.body(1)).text
    event = live.rig.stamp() | live.body(1, type="TargetsStated", key=BOOK.name)
    assert "neither market data" in live.server.client("publish").post("/api/v1/events", json=[event]).text
    live.rig.apply(replace(BOOK, strategy=replace(BOOK.strategy, rule="ema_cross")))
    wait_for(lambda: all(each.book.strategy.is_hosted for each in live.server.sources.live().values()))
    assert "strategy.rule: external" in live.post(live.body(1)).text
    assert (live.orders(), [each for each in live.rig.events(TargetsStated) if each.targets]) == ([], [])


def test_an_event_that_a_request_holds_twice_is_stored_once_and_another_under_its_id_is_refused(live: Live) -> None:
    now = time.time_ns()
    first = {"type": "TradeTicked", "id": "a", "key": COIN, "occurred_at": now, "observed_at": now, "size": 1}
    first["price"] = 100
    client = live.server.client("publish")
    stored = live.during(lambda: client.post("/api/v1/events", json=[first, first | {"id": "b"}, first]))
    assert stored.json() == {"count": 2}
    assert "another event" in client.post("/api/v1/events", json=[first, first | {"price": 101}]).text


def test_targets_wait_in_the_log_while_the_book_is_down(live: Live) -> None:
    answer = live.server.client("strategy").post(f"{URL}?wait_s=0", json=live.body(1))
    assert (answer.status_code, answer.json()["status"]) == (202, "sent")
    live.rig.restart()
    assert live.orders() == ["stop", "entry"]
