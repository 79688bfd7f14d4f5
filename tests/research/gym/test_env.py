"""The environment is a replay: it earns what a rule with the same actions earns, and shows nothing early."""

from collections.abc import Callable
from functools import partial
from math import fsum
from pathlib import Path
from typing import Any, cast

import gymnasium
import numpy as np
import pytest
from gymnasium.error import InvalidAction, ResetNeeded
from gymnasium.utils.env_checker import check_env, data_equivalence

import quorum
import quorum.gym
from examples.policy import main as train_example
from quorum.replay.synthetic import Scenario, write_archive
from quorum.reports.pages.compare import Finished
from quorum.schemas.errors import QuorumError
from tests.support.cli import commands
from tests.support.pinned import pinned
from tests.support.replay.actions import STOCK, actions, bars

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
DISCRETE = "quorum/Trading-v0"
CONTINUOUS = "quorum/TradingContinuous-v0"
SHORT, FLAT, LONG = range(3)
BTC = {"id": "BTC/USD@synthetic", "lot_size": "0.0001", "shortable": True}
BOOK = pinned(
    {
        "name": "gym",
        "archive": str(commands.EXAMPLES / "archive"),
        "cash": 100_000,
        "instruments": [BTC],
        "text": {"keys": ["BTC"]},
    }
)
NOON = "2024-01-01T12:00"
RULE = """
from quorum import rule
from quorum.indicators import sma

@rule
def wanted(bar, last, mean=sma(100), small=1.0):
    size = 1.0 if bar.close > bar.open else small
    return size if bar.close > mean else -size
"""
MODEL = """
import numpy as np
from quorum import columns
from quorum.indicators import sma

@columns(frame="numpy")
def wanted(bar, mean=sma(100), small=1.0):
    return np.where(bar.close > mean, 1.0, -1.0) * np.where(bar.close > bar.open, 1.0, small)
"""


def trend(seen: Any) -> int:
    return LONG if seen["candles"][-1, 3] > seen["candles"][:, 3].mean() else SHORT


def sized_trend(seen: Any) -> Any:
    first, _, _, last, _ = seen["candles"][-1]
    return np.array([(trend(seen) - 1) * (1.0 if last > first else 0.5)], np.float32)


def make(name: str = DISCRETE, **arguments: Any) -> gymnasium.Env[Any, Any]:
    return gymnasium.make(name, **{"book": BOOK, "end": NOON} | arguments)


def play(env: gymnasium.Env[Any, Any], policy: Callable[[Any], object], seed: int = 0) -> list[Any]:
    steps = [env.step(policy(env.reset(seed=seed)[0]))]
    while not any(steps[-1][2:4]):
        steps.append(env.step(policy(steps[-1][0])))
    return steps


def assert_equals_replay(folder: Path, source: str, name: str, **changes: Any) -> None:
    (folder / "rule.py").write_text(source)
    changes = {"end": NOON} | changes
    steps = play(make(name, **changes), trend if name == DISCRETE else sized_trend)
    if name == CONTINUOUS:
        changes |= {"params": {"small": 0.5}}
    run = quorum.backtest(BOOK, rule=folder / "rule.py", out=folder / "run", report=False, **changes)
    equity = Finished.read(folder / "run").summary.end_equity
    info = steps[-1][4]
    assert len(run.trades) >= 3
    assert (info["equity"], info["fees"]) == pytest.approx((equity, run.metrics["fees_paid"]), abs=1e-6)
    assert fsum(step[1] for step in steps) == pytest.approx(equity - 100_000, abs=1e-6)


@pytest.mark.slow
@pytest.mark.parametrize("name", [DISCRETE, CONTINUOUS])
@pytest.mark.parametrize(
    "changes",
    [
        {"venue.latency_ms": 0},
        {"strategy.stop_atr": 2, "strategy.take_profit_atr": 4, "exits.trail_atr": 2},
        {"risk.max_orders_per_day": 12, "instruments": [BTC | {"shortable": False}]},
        {"features.bar_s": 180, "end": "2024-01-01T11:58"},  # an episode ends with its last whole candle
    ],
    ids=["no latency", "stops", "limits", "longer bars"],
)
def test_earns_what_a_model_earns(tmp_path: Path, name: str, changes: dict[str, Any]) -> None:
    assert_equals_replay(tmp_path, MODEL, name, **changes)


@pytest.mark.slow
@pytest.mark.parametrize("name", [DISCRETE, CONTINUOUS])
def test_earns_what_a_rule_earns_if_nothing_is_delayed(tmp_path: Path, name: str) -> None:
    assert_equals_replay(tmp_path, RULE, name, venue={"latency_ms": 0}, strategy={"stop_atr": 2})


@pytest.mark.slow
def test_earns_what_a_replay_earns_on_ticks(tmp_path: Path) -> None:
    write_archive(tmp_path / "ticks", Scenario(days=1, seed=3, ticks=True, gaps=True))
    assert_equals_replay(tmp_path, MODEL, DISCRETE, archive=tmp_path / "ticks")


@pytest.mark.slow
@pytest.mark.parametrize("bar_s", [60, 180])
def test_later_data_changes_no_step(bar_s: int) -> None:
    whole = play(make(features={"bar_s": bar_s}), trend)
    assert any(step[0]["news"] and step[0]["sentiment"][0] for step in whole)
    for end in ("2024-01-01T06:01", "2024-01-01T08:17", "2024-01-01T10:45"):
        *steps, last = play(make(end=end, features={"bar_s": bar_s}), trend)
        assert data_equivalence(steps, whole[: len(steps)], exact=True)
        assert data_equivalence(last[0], whole[len(steps)][0], exact=True)
        assert last[0]["candles"].base is None


def test_shows_vetted_texts_only_after_they_arrive(tmp_path: Path) -> None:
    (tmp_path / "bars.csv").write_text(
        "time,open,high,low,close,volume\n" + "".join(f"{1704067200 + 60 * i},9,9,9,9,1\n" for i in range(180))
    )
    (tmp_path / "news.csv").write_text(
        "time,source,title\n2024-01-01T01:45:01Z,wire,Strong profit of €5 \N{ROCKET}\n2024-01-01T01:50:00Z,spam,Buy\n"
    )
    for kind, option, value in (("bars", "--instrument", str(BTC["id"])), ("news", "--key", "BTC")):
        assert not commands.quorum(
            "import", kind, tmp_path / f"{kind}.csv", option, value, "--into", tmp_path / "a"
        ).code
    env = make(archive=tmp_path / "a", text={"sources": ["wire"], "window_min": 60})
    seen = [step[0] for step in play(env, lambda _: FLAT)]  # from 01:41 on
    assert [each["news"] for each in seen] == [""] * 5 + ["Strong profit of €5 ?"] * 60 + [""] * 15
    assert [each["sentiment"][0] > 0 for each in seen] == [bool(each["news"]) for each in seen]
    assert all(each in env.observation_space for each in seen)


def test_a_fill_on_the_last_candle_costs_its_fee() -> None:
    [(_, reward, _, truncated, info)] = play(make(episode_steps=1), lambda _: LONG)
    assert truncated
    assert reward < -info["fees"] < 0


def test_a_slow_decision_trades_later() -> None:
    sides = [
        [x[0]["account"][2] > 0 for x in play(make(episode_steps=5, decision_ms=ms), lambda _: LONG)]
        for ms in (0, 120_000)
    ]
    assert sides[1].index(True) == sides[0].index(True) + 2


def test_says_why_an_action_was_rejected() -> None:
    steps = play(make(risk={"max_orders_per_day": 2}), trend)
    assert any(step[4]["rejected"] for step in steps)


def test_ends_once_a_halted_book_is_flat() -> None:
    env = make(breakers={"max_drawdown_pct": 0.05})
    seen, _, terminated, truncated, info = play(env, trend)[-1]
    assert (terminated, truncated, seen["account"][2]) == (True, False, 0)
    assert "drawdown" in info["ended"]
    with pytest.raises(ResetNeeded):
        env.step(FLAT)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("name", [DISCRETE, CONTINUOUS])
def test_passes_check_env_without_warnings(name: str) -> None:
    check_env(make(name, book=commands.EXAMPLES / "btc.yaml", episode_steps=20).unwrapped)


@pytest.mark.slow
@pytest.mark.parametrize("name", [DISCRETE, CONTINUOUS])
def test_vector_equals_single_environments(name: str) -> None:
    native, sync = (gymnasium.make_vec(name, 3, mode, book=BOOK, end=NOON, episode_steps=9) for mode in (None, "sync"))
    assert len({id(env.task.market) for env in cast("Any", native).envs}) == 1
    started = native.reset(seed=4)
    assert len(set(started[1]["time_ns"])) == 3
    np.testing.assert_equal(started, sync.reset(seed=4))
    native.action_space.seed(0)
    for _ in range(25):
        actions = native.action_space.sample()
        step = native.step(actions)
        assert step[0] in native.observation_space
        np.testing.assert_equal(step, sync.step(actions))


@pytest.mark.parametrize(
    ("name", "action"),
    [(DISCRETE, -1), (DISCRETE, 0.5), (CONTINUOUS, [np.nan]), (CONTINUOUS, [2]), (CONTINUOUS, [0, 0])],
)
def test_refuses_an_action_outside_the_space(name: str, action: object) -> None:
    with pytest.raises(InvalidAction, match="an action is"):
        play(make(name), lambda _: action)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"book": None}, "needs a book"),
        ({"book": commands.EXAMPLES / "pair.yaml"}, "one instrument"),
        ({"end": "2024-01-01T01:00"}, "needs more than 100"),
        ({"episode_steps": 10_000}, "this period allows"),
        ({"decision_ms": -1}, "0 or more"),
        ({"risc": {}}, "did you mean risk"),
    ],
)
def test_refuses_unusable_arguments(arguments: dict[str, Any], words: str) -> None:
    with pytest.raises(QuorumError, match=words):
        make(**arguments)


@pytest.mark.slow
def test_the_example_reports_on_held_out_days(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    make_vec = partial(gymnasium.make_vec, end="2024-01-01T08:00")
    monkeypatch.setattr(gymnasium, "make_vec", make_vec)
    monkeypatch.setattr("sys.argv", "policy.py --rounds 1 --bar-s 60 --split 2024-01-01T02:00".split())
    train_example()
    assert "no evidence of an edge" in capsys.readouterr().out


def test_the_policy_replaces_the_candidates_of_a_rollout_too() -> None:
    voters: dict[str, Any] = {
        "models": {"old": {"kind": "trend"}, "new": {"kind": "vader"}},
        "analysts": {"models": ["old"]},
    }
    env = make(book=BOOK | voters | {"rollout": {"candidates": [{"model": "new", "replaces": "old"}]}})
    assert data_equivalence(env.reset(seed=0), make().reset(seed=0))


def test_a_pattern_matches_the_archive_that_is_passed() -> None:
    book = BOOK | {"archive": "elsewhere", "instruments": [BTC | {"id": "BTC/*@synthetic"}]}
    assert data_equivalence(make(book=book, archive=BOOK["archive"]).reset(seed=0), make().reset(seed=0))


def test_a_split_does_not_look_like_a_crash(tmp_path: Path) -> None:
    bars(tmp_path, [100] * 105 + [25] * 5)
    actions(tmp_path, (105, "ACME,split,4"))
    env = make(archive=tmp_path / "archive", instruments=[{"id": STOCK}], features={"bar_s": 86_400}, end=None)
    assert {close for seen, *_ in play(env, lambda _: FLAT) for close in seen["candles"][:, 3]} == {100}
