"""A user's strategy runs in a process of its own, and trades as in a replay whatever happens to that process."""

import csv
from collections.abc import Callable
from math import sin
from pathlib import Path

import pytest

from quorum.books.files import load_book
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.events.control import BookResumed, KillSwitchPulled
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised, StrategySaved
from quorum.schemas.events.targets import StrategyFailed, TargetsStated
from quorum.streams.workers.strategy import process, worker
from quorum.user_code.trust import trust, trust_folder
from tests.support.agents.builders import BTC
from tests.support.cli.commands import quorum
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.strategies.rules import rule_book, rule_file
from tests.support.streams.transports.embedded.rig import Rig, running

pytestmark = pytest.mark.slow
REFITS = """
import os
from typing import NamedTuple
import numpy as np
from quorum import rule

class Fit(NamedTuple):
    closes: np.ndarray = np.empty(0)
    slope: float = 0.0

@rule
def refits(bar, last, fit=Fit()):
    assert "QUORUM_VENUE_X_SECRET" not in os.environ
    closes = np.append(fit.closes, bar.close)
    slope = fit.slope if len(closes) % 3 else np.polyfit(range(3), closes[-3:], 1)[0]
    return float(slope > 0 and bar.close > closes.mean() - 1), Fit(closes, slope)
"""
SETTINGS = f"""
name: book
archive: archive
instruments: [{{id: {BTC}}}]
analysts: {{models: []}}
features: {{bar_s: 1}}
strategy: {{rule: refits.py, mode: advisory}}
risk: {{order_pct: 10}}
venue: {{latency_ms: 5, max_volume_pct: 10}}
"""


@pytest.fixture(autouse=True)
def _restarts_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "RETRY_S", 0.0)


def turn_until(rig: Rig, is_done: Callable[[], object]) -> None:
    def turn() -> bool:
        rig.turn()
        return bool(is_done())

    wait_for(turn)


def trade(rig: Rig, *prices: float) -> None:
    for price in prices:
        rig.tick(price)
        turn_until(rig, lambda: not rig.host.trading.desk.awaits_strategy)
        rig.settle()


def process_of(rig: Rig) -> worker.IsolatedStrategy:
    assert rig.strategy._strategies
    return rig.strategy._strategies._isolated["book"]


def trusted_book(code: Code) -> Book:
    trust(code)
    return rule_book(code, features={"bar_s": 1}, venue={"latency_ms": 5})


def test_a_stateful_numpy_strategy_trades_as_in_a_replay_across_kills(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("refits.py").write_text(REFITS)
    Path("book.yaml").write_text(SETTINGS)
    trust(Code.of("refits.py", REFITS))
    prices = [round(1_000 + 2 * sin(n / 2), 1) for n in range(90)]
    with running(load_book(Path("book.yaml")), isolates=True) as rig, monkeypatch.context() as environment:
        environment.setenv("QUORUM_VENUE_X_SECRET", "secret")
        trade(rig, *prices[:20])
        process_of(rig).kill()
        trade(rig, *prices[20:40])
        process_of(rig).kill()
        rig.restart()
        trade(rig, *prices[40:])
        assert rig.events(StrategySaved)
        assert not rig.entries(StrategyFailed)
        assert [each.severity for each in rig.events(AlertRaised) if "restarted" in each.text] == ["warning"]
        live = [(x.side.upper(), float(x.quantity), float(x.price)) for x in rig.entries(OrderFilled)]
        rows = [f"{x.occurred_at},{x.price},{x.size}\n" for x in rig.entries(TradeTicked)]
        rig.audit(tmp_path / "live")
    Path("ticks.csv").write_text("".join(["timestamp,price,size\n", *rows]))
    for command in ("import", "ticks.csv", "--instrument", BTC), ("replay", "book.yaml", "--out", "run"):
        assert (result := quorum(*command)).code == 0, result
    replayed = csv.DictReader(Path("run/trades.csv").read_text("utf-8").splitlines())
    assert len(live) > 10
    assert live == [(x["action"], float(x["quantity"]), float(x["price"])) for x in replayed]


def test_a_bar_its_answer_and_the_order_are_one_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "ASK_S", PATIENCE_S)
    with running(trusted_book(rule_file("return float(bar.close > 1000)")), isolates=True) as rig:
        trade(rig, *[1_000.0] * 3, 1_001.0)
        assert not rig.events(OrderRequested)
        rig.tick(1_001.0)
        rig.host.turn()
        assert [each.side for each in rig.events(OrderRequested)] == ["buy"]


def test_an_answer_that_misses_the_commit_follows_once(tmp_path: Path) -> None:
    gate = tmp_path / "gate"
    waits = f"while bar.close > 1000 and not os.path.exists({str(gate)!r}): time.sleep(0.01)"
    code = rule_file(f"{waits}\nreturn float(bar.close > 1000)", "", "import os, time")
    with running(trusted_book(code), isolates=True) as rig:
        trade(rig, *[1_000.0] * 3, 1_001.0)
        last = rig.tick(1_001.0)
        rig.host.turn()
        assert rig.entries(TradeTicked)[-1].id == last.id
        assert not rig.events(OrderRequested)

        gate.touch()
        turn_until(rig, lambda: rig.events(OrderRequested))
        trade(rig, 1_001.0, 1_001.0)
        assert len([each for each in rig.entries(TargetsStated) if each.targets and each.targets[0].legs[0].size]) == 1


def test_a_strategy_forgets_a_bar_whose_commit_has_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "ASK_S", PATIENCE_S)
    with running(trusted_book(rule_file("return 1.0 if bar.close > 1000 else last")), isolates=True) as rig:
        trade(rig, *[1_000.0] * 3)
        rig.tick(1_001.0)
        rig.tick(1_000.0)
        with monkeypatch.context() as broken, pytest.raises(ZeroDivisionError):  # noqa: PT012
            broken.setattr(rig.host, "_commit", lambda _: 1 / 0)
            rig.host.turn()

        rig.host.inbox.remove(len(rig.host.inbox.oldest(9)))
        rig.host.recover()
        trade(rig, *[1_000.0] * 6)
        assert not rig.events(OrderRequested)
        assert not rig.entries(StrategyFailed)


@pytest.mark.parametrize(("fault", "words"), [("os._exit(1)", "has crashed"), ("print('x' * 99)", "has not answered")])
def test_code_that_crashes_or_hangs_leaves_commands_working_and_can_be_replaced(
    fault: str, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = rule_file(f"while bar.close > 1000: {fault}\nreturn 1.0", "", "import os")
    with running(trusted_book(code), isolates=True) as rig:
        trade(rig, *[1_000.0] * 4)
        assert rig.position
        isolated = process_of(rig)
        monkeypatch.setattr(process, "HUNG_S", 300.0 if "exit" in fault else 3.0)
        rig.trade(2, 1_001.0)
        rig.command(KillSwitchPulled, reason="test")
        rig.trade(3, 1_000.0)
        assert not rig.position
        turn_until(rig, lambda: rig.entries(StrategyFailed))
        assert words in rig.entries(StrategyFailed)[0].error
        rig.apply(trusted_book(rule_file("return 0.5")))
        rig.command(BookResumed, reason="corrected")
        trade(rig, *[1_000.0] * 4)
        assert rig.position
    assert not isolated.thread.is_alive()


def test_a_file_that_is_trusted_late_continues_with_its_state_once_resumed() -> None:
    code = rule_file("return 1.0", "x=sma(8)")
    with running(trusted_book(code), isolates=True) as rig:
        trade(rig, *[1_000.0] * 6)
        (trust_folder() / code.sha256).unlink()
        rig.restart()
        trade(rig, *[1_000.0] * 6)
        assert "is not trusted" in rig.entries(StrategyFailed)[0].error
        assert not rig.position
        trust(code)
        rig.command(BookResumed, reason="trusted")
        trade(rig, *[1_000.0] * 3)
        assert rig.position
