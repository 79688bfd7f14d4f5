"""Boosted trees find a planted pattern, find none in noise, and never know the period that they trade."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

pytest.importorskip("lightgbm", reason="LightGBM is not installed; `make crosscheck` has it")

from quorum.research.learning.boost.train import Examples, hit_rate, walk_forward
from quorum.research.learning.card import Measurement, read_card
from quorum.schemas.errors import ArchiveError
from tests.support.cli.commands import EXAMPLES, quorum, refusal

ROWS = 4_000
HORIZON = 10


def examples(signal: float) -> Examples:
    """Return overlapping returns, with a feature that drifts like a price. Leaked outcomes would show as skill."""
    random = np.random.default_rng(0)
    level = random.normal(size=ROWS + HORIZON).cumsum()
    hint = random.normal(size=ROWS)
    at = np.arange(0, 60 * ROWS, 60, dtype=np.float64)
    returns = level[HORIZON:] - level[:-HORIZON] + signal * hint
    return Examples(("hint", "time"), np.column_stack([hint, at]), at, at + HORIZON * 60, returns, HORIZON, {})


def accuracy(data: Examples) -> Measurement:
    tested = list(walk_forward(data, 4, 0))[:-1]
    return hit_rate(data, slice(ROWS // 2, ROWS), np.concatenate([each.predicted_bps for each in tested]))


def test_a_planted_pattern_is_found_and_noise_is_not() -> None:
    found = accuracy(examples(4.0))
    noise = accuracy(examples(0.0))
    assert found.low > 0.6
    assert noise.low < 0.5 < noise.high
    assert noise.high - noise.low > 0.12  # 2,000 independent outcomes would give 0.04


def test_a_model_knows_no_outcome_of_its_period() -> None:
    data = examples(1.0)
    before = list(walk_forward(data, 4, 0))
    changed = data._replace(return_bps=np.where(data.known_at >= before[1].since, 99.0, data.return_bps))
    are_same = [a.trees == b.trees for a, b in zip(before, walk_forward(changed, 4, 0), strict=True)]
    assert are_same == [True, True, False, False, False]


def test_too_few_examples_are_refused() -> None:
    with pytest.raises(ArchiveError, match="too few for 20 test periods"):
        list(walk_forward(examples(0.0), 20, 0))


def test_the_days_that_a_book_holds_back_are_neither_learned_nor_tested(tmp_path: Path) -> None:
    held_back = "--set=replay.from=2024-01-02", "--set=replay.to=2024-01-04"
    assert (
        quorum("models", "train", "boost", EXAMPLES / "btc.yaml", *held_back, "--folds=1", "--out", tmp_path).code == 0
    )
    tested = json.loads((tmp_path / "run" / "summary.json").read_text())
    assert "2024-01-02T12" < tested["start"] < tested["end"] < "2024-01-04T01"


def test_the_rule_trades_each_period_as_if_later_data_did_not_exist(tmp_path: Path) -> None:
    out = tmp_path / "boost"
    train = ("models", "train", "boost", EXAMPLES / "btc.yaml", "--out", out, "--to", "2024-01-04", "--folds", "2")
    assert quorum(*train).code == 0
    card = read_card(out)
    saved = json.loads((out / "boost.json").read_text())
    assert card.metrics["direction"].count > 2_000

    rule: dict[str, Any] = {}
    exec((out / "boost.py").read_text(), rule)
    cost_bps, models = rule["load"](out / "boost.json")
    wanted = rule["wanted"].function
    random = np.random.default_rng(0)
    columns = {name: random.normal(size=300) for name in models[0][1].feature_name()}
    times = np.repeat([saved["models"][0]["since"] - 60, *(each["since"] for each in saved["models"][:2])], 100)
    bar = type("Bar", (), {"time": times})
    positions, with_first = (wanted(bar, (cost_bps, known), **columns, edge=0.0) for known in (models, models[:1]))
    assert not positions[:100].any()
    assert positions[100:].all()
    assert np.array_equal(positions[:200], with_first[:200])

    edited = (out / "boost.py").read_text().replace("    edge=1.0,", "    mine=rsi(5),\n    edge=1.0,")
    (out / "boost.py").write_text(edited)
    assert quorum(*train).code == 0
    assert (out / "boost.py").read_text() == edited
    assert "mine" in (out / "boost.json").read_text()
    assert "only a GGUF file can vote" in refusal("models", "register", out)
