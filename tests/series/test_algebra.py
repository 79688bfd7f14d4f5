"""The functions of `quorum.portfolios`, against numpy and their definitions."""

import re
from math import nan
from pathlib import Path

import numpy as np
import pytest

from quorum import portfolios as p
from quorum.agents.desk import Desk
from quorum.schemas.book.code import Code
from quorum.strategies.host.host import CodeHost
from tests.support.strategies.rules import rule_book

RETURNS = np.random.default_rng(1).normal(size=(6, 6)) @ np.random.default_rng(2).normal(size=(6, 40))
WINDOWS = dict(zip("ABCDEF", RETURNS.tolist(), strict=True))


def test_ranks_leave_out_nan_and_break_ties_by_the_alphabet() -> None:
    values = {"D": 2.0, "C": nan, "B": 2.0, "A": 1.0, "E": 3.0}
    assert (p.top(values, 2), p.bottom(values, 9)) == (["E", "B"], ["A", "B", "D", "E"])
    assert p.ranks(values) == {"A": 4, "B": 2.5, "D": 2.5, "E": 1}


def test_a_cap_passes_the_excess_on_until_all_are_full() -> None:
    weights = {"A": 0.6, "B": -0.3, "C": 0.1}
    assert p.capped(weights, 0.4) == pytest.approx({"A": 0.4, "B": -0.4, "C": 0.2})
    assert p.capped(weights, 0.2) == {"A": 0.2, "B": -0.2, "C": 0.2}
    assert (p.equal("AB", -0.5), p.equal([])) == ({"A": -0.25, "B": -0.25}, {})


def test_matrices_agree_with_numpy() -> None:
    matrix = p.covariance(WINDOWS)
    theirs = np.cov(RETURNS)
    np.testing.assert_allclose([list(row.values()) for row in matrix.values()], theirs, rtol=1e-12)
    solved = p.solve(matrix, dict.fromkeys(matrix, 1.0))
    np.testing.assert_allclose(list(solved.values()), np.linalg.solve(theirs, np.ones(6)), rtol=1e-9)
    weights = p.risk_parity(matrix)
    x = np.array(list(weights.values()))
    np.testing.assert_allclose(x * (theirs @ x), p.volatility(weights, matrix) ** 2 / 6, rtol=1e-8)


def test_the_order_of_the_symbols_changes_no_bit() -> None:
    def results(names: str) -> str:
        matrix = p.covariance({x: WINDOWS[x] for x in names})
        last = {x: WINDOWS[x][-1] for x in names}
        return repr((p.solve(matrix, last), p.risk_parity(matrix), p.volatility(last, matrix), p.capped(last, 1.0)))

    assert results("ABCDEF") == results("FBDACE")


def test_a_problem_without_one_answer_is_refused() -> None:
    matrix = p.covariance({"A": [1.0, 2.0, 4.0], "B": [-0.1, -0.2, -0.4]})
    with pytest.raises(ValueError, match="B is constant or a mix"):
        p.solve(matrix, {"A": 1.0, "B": 1.0})
    with pytest.raises(ValueError, match="no risk"):
        p.risk_parity(matrix)


def test_the_docs_name_every_function_and_their_examples_load() -> None:
    docs = (Path(__file__).parents[2] / "docs/strategies.md").read_text("utf-8")
    assert [name for name in p.__all__ if f"`{name}(" not in docs] == []
    portfolios = docs[docs.index("\n## Hold a portfolio\n") : docs.index("\n## Trade with a machine-learning model\n")]
    for source in re.findall(r"```python\n(.*?)```", portfolios, re.DOTALL):
        assert "def vote(" in source or CodeHost(Desk(rule_book(Code.of("mine.py", source), ["SPY/USD@x"]))).strategy
