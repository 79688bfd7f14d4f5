"""The examples of CONTRIBUTING.md work in a copy of the source: a breaker and an exit, one file and row each."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from decimal import Decimal
from pathlib import Path
from textwrap import indent

import pytest
from quorum.agents.risk.breakers.board import breach
from quorum.agents.strategy import exits as managing

from deploy.reference import documents
from quorum.agents.common.frame import Frame
from quorum.agents.goals.moves import ANY_PRICE, Tighten
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.jsonschema import settings_in
from quorum.schemas.errors import BookError, StoppedError
from quorum.schemas.events.actions import ActionTaken
from quorum.schemas.events.decisions import BreakerTripped, TradeRejected
from tests.agents.answers import filled, wants
from tests.agents.builders import BTC, ETH, bar, make_book, make_input
from tests.agents.scenarios.test_breaker_table import Stage
from tests.agents.scenarios.test_exits import Position
from tests.agents.scene import all_of, only
from tests.architecture.tree import ROOT

EXAMPLE = re.compile(r"```python\n# (\S+\.py)(?:, in (\w+))?\n(.*?)```", re.DOTALL)


@pytest.mark.slow
def test_a_breaker_and_an_exit_take_one_file_and_one_row_each(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "quorum", tmp_path / "quorum", ignore=shutil.ignore_patterns("static", "*.nb?"))
    examples = EXAMPLE.findall((ROOT / "CONTRIBUTING.md").read_text("utf-8"))
    assert [(ROOT / name).exists() for name, _, _ in examples] == [False, True, False, True]
    for name, section, code in examples:
        path = tmp_path / "quorum" / name
        if section:
            head = re.compile(rf'class {section}\(.*?""".*?"""\n', re.DOTALL)
            text = head.sub(rf"\g<0>{indent(code, '    ')}", path.read_text("utf-8"))
        path.write_text(text if section else code, "utf-8")
    script = "from tests.agents.test_extending import *; use_the_breaker(); use_the_exits(); read_the_reference()"
    script += "; use_the_exit_with_state()"
    environment = os.environ | {"PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT}"}
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=environment, check=True)


def test_an_exit_that_forgets_the_sign_of_a_shorts_stop_sends_no_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(vars(managing)["_FUNCTIONS"], "trail_atr", lambda *_: [Tighten(ANY_PRICE, Decimal(105))])
    with pytest.raises(StoppedError, match="stop to 105"):
        Position({"trail_atr": 5}, "SELL").trade_at(99)


def use_the_breaker() -> None:
    for settings, fee, trips in (({}, "11", 0), ({"max_fees": 10}, "10", 0), ({"max_fees": 10}, "11", 1)):
        stage = Stage(**settings)
        assert len(all_of(BreakerTripped, stage.send(filled(stage.order(2), 100, fee=fee)))) == trips
    assert [(trip.rule, trip.key, trip.value, trip.limit) for trip in stage.trips()] == [("fee", BTC, 11, 10)]
    assert only(TradeRejected, stage.send(wants(3, "short"))).reason == "breaker"
    stage = Stage(max_fees=10)
    btc, eth = stage.order(2), stage.order(2, key=ETH)
    stage.send(*(filled(order, 100, "1", fee="4", number=n) for n, order in enumerate((btc, btc, eth))))
    assert stage.trips() == [], "each instrument has its own samples"
    stage.change(max_fees=11)
    stage.send(filled(btc, 100, "1", fee="4", number=3))
    assert [(trip.key, trip.value) for trip in stage.trips()] == [(BTC, 12)]
    stage.send(split := make_input(ActionTaken, 3, BTC, action="split", per_share=2.0))
    assert stage.desk.risk.state.breakers.samples == {f"fee {ETH}": [4]}
    with pytest.raises(KeyError, match="fea"):
        breach(stage.desk.risk, split, "fea", 100)
    for wrong in ({"max_fees": -1}, {"actions": {"fee": "close"}}):
        with pytest.raises(BookError, match="max_fees"):
            make_book(breakers=wrong)


def use_the_exits() -> None:
    for minutes, action, prices in (
        (3, "BUY", [99, 99, 99]),
        (2, "BUY", [99, 101, 100, 99.5]),
        (2, "SELL", [101, 99, 101]),
        (0, "BUY", [101, 99]),
    ):
        position = Position({"close_loser_min": minutes}, action)
        assert [position.trade_at(price) for price in prices] == [[]] * (len(prices) - 1) + [["early exit 100"]]
    for exits, skipped in (({"close_loser_min": 1}, 0), ({"close_at_atr": 2}, 2)):
        desk = Position(exits).desk
        assert desk.scan(Frame.of_events([bar(5, 99.0), bar(6, 99.0)], desk.instruments), 0, 2) == skipped
    position = Position({"close_at_atr": 2})
    assert [position.trade_at(price) for price in (103.9, 104, 100)] == [[], ["early exit 100"], []]
    assert Position({"close_at_atr": 1, "add_every_atr": 1}).trade_at(102) == ["early exit 100"]
    position = Position({"halve_loser_atr": 1})
    assert [position.trade_at(price) for price in (105, 98.1, 98, 97)] == [[], [], ["scale out 50"], []]
    assert Position({"max_hold_min": 100}).trade_at(104) == []
    for value, named in ((-1, "close_at_atr"), (2, "stop_atr")):
        with pytest.raises(BookError, match=named):
            make_book(exits={"close_at_atr": value})


def use_the_exit_with_state() -> None:
    position = Position({"close_stalled_min": 2})
    assert [position.trade_at(price) for price in (102, 101)] == [[], []]
    position.send(make_input(ActionTaken, position.minute, BTC, action="split", per_share=2.0))
    assert position.trade_at(51.5) == [], "it beats 102 before the split"
    position.restart()
    assert [position.trade_at(price) for price in (51, 51.2)] == [[], ["early exit 200"]]
    position = Position({"close_stalled_min": 2, "max_hold_min": 100})
    assert [position.trade_at(price) for price in (102, 101)] == [[], []]
    both = position.desk.book.exits
    position.change(ExitSettings(max_hold_min=100))
    assert position.trade_at(101) == []
    position.change(both)
    assert [position.trade_at(101) for _ in range(2)] == [[], ["early exit 100"]], "it has started again"


def read_the_reference() -> None:
    pages = documents()
    sections = settings_in(json.loads(pages["book.schema.json"]))
    breakers, exits = settings_in(sections["breakers"]), settings_in(sections["exits"])
    assert "fee" in breakers["actions"]["propertyNames"]["enum"]
    for setting in (breakers["max_fees"], exits["close_at_atr"]):
        assert setting["minimum"] > 0
        assert setting["description"] in pages["settings.md"]
    assert "| `fee` | `max_fees` | instrument | stop | cooldown |" in pages["settings.md"]
