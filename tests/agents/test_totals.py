"""Sums over a book's instruments are exact, and their cost follows what has changed."""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.agents.state.totals import RunningTotal
from quorum.agents.state.view import View
from tests.agents.answers import proposal
from tests.agents.builders import bar
from tests.agents.trading import risk_scene, set_position

AMOUNTS = st.builds(
    lambda digits, power: Decimal(f"{digits}E{power}"), st.integers(-(10**20), 10**20), st.integers(-30, 5)
)


@given(st.lists(st.tuples(st.integers(0, 3), AMOUNTS, st.sets(st.integers(0, 3)))))
def test_a_total_has_the_same_digits_whatever_came_before(changes: list[tuple[int, Decimal, set[int]]]) -> None:
    amounts = [Decimal(0)] * 4
    running = RunningTotal(amounts.__getitem__, 4)
    for k, amount, but in changes:
        amounts[k] = amount
        running.stale.add(k)
        found, wanted = running.value(but), sum(Fraction(each) for j, each in enumerate(amounts) if j not in but)
        assert str(found) == str(RunningTotal(amounts.__getitem__, 4).value(but))
        assert abs(Fraction(found) - wanted) * 10**33 <= abs(Fraction(wanted))


@pytest.mark.parametrize("limits", [{}, {"min_cash_pct": 1, "max_net_exposure_pct": 90}])
def test_an_order_values_no_position_that_has_not_changed(
    limits: dict[str, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"I{n}/USDT@x" for n in range(12)]
    scene = risk_scene(100.0, *names, order_pct=1.0, **limits)
    for name in names[1:]:
        set_position(scene, "long", key=name)
    for side in ("short", "long"):
        set_position(scene, side, key=names[0])
    scene.send(bar(2, 110.0, key=names[5]))
    valued, unit = set(), View.unit

    def noted(view: View, k: int, price: Decimal | None = None) -> Decimal:
        valued.add(k)
        return unit(view, k, price)

    monkeypatch.setattr(View, "unit", noted)
    scene.desk.apply(proposal(2, "short", 100.0, names[0]))
    assert valued == {0, 5}
    assert scene.desk.view.equity() == 100_100
