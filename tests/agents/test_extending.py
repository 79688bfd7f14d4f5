"""The examples of CONTRIBUTING.md work in a copy of the source: a breaker, an exit and a risk check."""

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

from deploy.reference import documents
from quorum.agents.goals.moves import ANY_PRICE, Tighten
from quorum.projection.wording.reasons import because
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.jsonschema import settings_in
from quorum.schemas.errors import BookError, StoppedError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import BreakerTripped, TradeRejected
from quorum.schemas.events.operations import AlertRaised
from tests.support.agents.answers import filled, wants
from tests.support.agents.breakers import Stage
from tests.support.agents.builders import BTC, ETH, bar, make_book, make_input, rules
from tests.support.agents.position import Position
from tests.support.agents.pretrade import outcome, scene_with
from tests.support.agents.scene import all_of, only
from tests.support.architecture.tree import ROOT

EXAMPLE = re.compile(r"```python\n# (\S+\.py)(?:, in (\w+))?\n(.*?)```", re.DOTALL)


@pytest.mark.slow
def test_a_breaker_an_exit_and_a_check_need_only_the_examples(tmp_path: Path) -> None:
    shutil.copytree(ROOT / "quorum", tmp_path / "quorum", ignore=shutil.ignore_patterns("static", "*.nb?"))
    examples = EXAMPLE.findall((ROOT / "CONTRIBUTING.md").read_text("utf-8"))
    assert [(ROOT / name).exists() for name, _, _ in examples] == [True, True, False, True, True, True]
    for name, section, code in examples:
        path = tmp_path / "quorum" / name
        if section:
            head = re.compile(rf'class {section}\(.*?""".*?"""\n|def {section}\(.*?:\n', re.DOTALL)
            text = head.sub(rf"\g<0>{indent(code, '    ')}", path.read_text("utf-8"))
        else:
            text = f"{path.read_text('utf-8')}\n\n{code}" if path.exists() else code
        path.write_text(text, "utf-8")
    script = "from tests.agents.test_extending import *; use_the_breaker(); use_the_exits(); read_the_reference()"
    script += "; use_the_exit_with_state(); use_the_check()"
    environment = os.environ | {"PYTHONPATH": f"{tmp_path}{os.pathsep}{ROOT}"}
    subprocess.run([sys.executable, "-c", script], cwd=tmp_path, env=environment, check=True)


def test_an_exit_that_forgets_the_sign_of_a_shorts_stop_sends_no_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "quorum.agents.goals.exits._exit_function", lambda _: lambda *_: [Tighten(ANY_PRICE, Decimal(105))]
    )
    with pytest.raises(StoppedError, match="stop to 105"):
        Position({"trail_atr": 5}, "SELL").trade_at(99)


def use_the_breaker() -> None:
    for settings, fee, trips in (({}, "11", 0), ({"max_fee": 10}, "10", 0), ({"max_fee": 10}, "11", 1)):
        stage = Stage(**settings)
        assert len(all_of(BreakerTripped, stage.send(filled(stage.order(2), 100, fee=fee)))) == trips
    assert [(trip.rule, trip.key, trip.value, trip.limit) for trip in stage.trips()] == [("fee", BTC, 11, 10)]
    assert only(TradeRejected, stage.send(wants(3, "short"))).reason == "breaker"
    assert stage.order(3, key=ETH).role == "entry"
    for wrong in ({"max_fee": -1}, {"responses": {"fee": "close"}}):
        with pytest.raises(BookError, match="max_fee"):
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
    assert not Position({"close_loser_min": 5}).is_quiet(bar(5, 99.0))
    assert Position({"close_at_atr": 2}).is_quiet(bar(5, 99.0))
    position = Position({"close_at_atr": 2})
    assert [position.trade_at(price) for price in (103.9, 104, 100)] == [[], ["early exit 100"], []]
    assert Position({"max_hold_min": 100}).trade_at(104) == []
    for value, named in ((-1, "close_at_atr"), (2, "stop_atr")):
        with pytest.raises(BookError, match=named):
            make_book(exits={"close_at_atr": value})


def use_the_exit_with_state() -> None:
    position = Position({"close_stalled_min": 2})
    assert [position.trade_at(price) for price in (102, 101)] == [[], []]
    position.send(make_input(CorporateActionTaken, position.minute, BTC, action="split", per_share=2.0))
    assert position.trade_at(51.5) == [], "it beats 102 before the split"
    position.restart()
    assert [position.trade_at(price) for price in (51, 51.2)] == [[], ["early exit 200"]]
    position = Position({"close_stalled_min": 2, "max_hold_min": 100})
    assert [position.trade_at(price) for price in (102, 101)] == [[], []]
    both = position.desk.book.exits
    position.use(ExitSettings(max_hold_min=100))
    assert position.trade_at(101) == []
    position.use(both)
    assert [position.trade_at(101) for _ in range(2)] == [[], ["early exit 100"]], "it has started again"


def use_the_check() -> None:
    assert outcome(scene_with({"min_price": 100}).send(wants(1, "long"))) == "100"
    scene = scene_with({"min_price": 101})
    rejection = only(TradeRejected, scene.send(wants(1, "long")))
    assert (rejection.reason, rejection.limit, rejection.value) == ("too cheap", "min_price", "100")
    assert because(rejection.reason, rejection.limit) == "the price is too low (min_price)"
    assert not scene.send(bar(2, 102.0)), "it is tried again later, and not with the next bar"
    assert only(AlertRaised, scene.send(rules(2, min_price=50))).refuses
    assert "| too cheap | `min_price` | after an hour" in documents()["reference/settings.md"]


def read_the_reference() -> None:
    pages = documents()
    sections = settings_in(json.loads(pages["book.schema.json"]))
    breakers = settings_in(sections["breakers"])
    exits = settings_in(sections["exits"])
    assert "fee" in breakers["responses"]["propertyNames"]["enum"]
    for setting in (breakers["max_fee"], exits["close_at_atr"]):
        assert setting["minimum"] > 0
        assert setting["description"] in pages["reference/settings.md"]
    assert "| `fee` | `max_fee` | instrument | stop | cooldown |" in pages["reference/settings.md"]
