"""CappedBudget never exceeds a cap, whatever the order of calls, and emits each alert once."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.budget import CapAlert, CappedBudget, Hold, OverBudgetError
from quorum.runtime.allowance import COMMAND
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.book.voters import BudgetSettings, Caps
from tests.support.connectors.models.calls import T0, D, ended, started

CENTS = st.integers(0, 400).map(lambda cents: D(cents) / 100)


@pytest.fixture(autouse=True)
def _with_consent() -> None:
    COMMAND.confirm(Decimal("Infinity"))


@pytest.mark.parametrize(
    ("budget", "message"),
    [
        (BudgetSettings(per_call_usd=D(1)), "all models per call is $1"),
        (BudgetSettings(per_hour_usd=D(1)), "all models per hour, $1, $0 are spent"),
        (BudgetSettings(per_day_usd=D(1)), "all models per day"),
        (BudgetSettings(per_run_usd=D(1)), "all models per run"),
        (BudgetSettings(models={"m": Caps(per_run_usd=D(1))}), "model 'm' per run"),
    ],
)
def test_rejects_a_call_that_could_exceed_a_cap_and_names_the_cap(budget: BudgetSettings, message: str) -> None:
    capped = CappedBudget(budget)
    with pytest.raises(OverBudgetError, match="may cost") as refused:
        capped.reserve("m", D("1.01"), T0)
    assert message in str(refused.value)
    assert capped.reserve("m", D(1), T0)  # the rejected call reserved nothing


def test_a_model_cap_does_not_limit_other_models() -> None:
    capped = CappedBudget(BudgetSettings(per_day_usd=None, models={"m": Caps(per_run_usd=D(1))}), agreed=["other"])
    assert capped.reserve("other", D(100), T0)


def test_the_default_budget_caps_each_day_at_10_usd() -> None:
    with pytest.raises(OverBudgetError, match=r"all models per day, \$10"):
        CappedBudget(BudgetSettings()).reserve("m", D("10.01"), T0)


@pytest.mark.parametrize(
    ("budget", "ns"),
    [(BudgetSettings(per_hour_usd=D(1)), NS_PER_HOUR), (BudgetSettings(per_day_usd=D(1)), NS_PER_DAY)],
)
def test_hourly_and_daily_caps_reset_with_the_next_clock_hour_or_day(budget: BudgetSettings, ns: int) -> None:
    capped = CappedBudget(budget)
    capped.settle(capped.reserve("m", D(1), T0 + ns - 1), D(1))
    with pytest.raises(OverBudgetError):
        capped.reserve("m", D("0.01"), T0)
    assert capped.reserve("m", D(1), T0 + ns)


def test_a_late_cost_counts_toward_the_hour_in_which_the_call_began() -> None:
    capped = CappedBudget(BudgetSettings(per_hour_usd=D(1)))
    old = capped.reserve("m", D(1), T0)
    for hour in range(1, 6):
        capped.settle(capped.reserve("m", D(1), T0 + hour * NS_PER_HOUR), D(1))
    capped.settle(old, D("0.25"))
    with pytest.raises(OverBudgetError):
        capped.reserve("m", D("0.76"), T0)


def test_an_open_call_counts_at_its_worst_case_until_settled() -> None:
    capped = CappedBudget(BudgetSettings(per_run_usd=D(1)))
    hold = capped.reserve("m", D("0.60"), T0)
    assert capped.spent() == D("0.60")
    with pytest.raises(OverBudgetError, match=r"\$0.6 under way"):
        capped.reserve("m", D("0.60"), T0)
    capped.settle(hold, D("0.10"))
    assert capped.spent() == capped.spent("m") == D("0.10")
    assert capped.reserve("m", D("0.60"), T0)


def test_a_hold_can_be_settled_only_once_and_only_by_its_own_budget() -> None:
    capped = CappedBudget(BudgetSettings())
    hold = capped.reserve("m", D(1), T0)
    with pytest.raises(ValueError, match="another budget"):
        capped.settle(Hold(hold.number, "m", D(2), T0), D(0))
    capped.settle(hold, D(0))
    with pytest.raises(ValueError, match="settled before"):
        capped.settle(hold, D(0))


@pytest.mark.parametrize("amount", ["-0.01", "NaN", "Infinity"])
def test_rejects_a_negative_or_non_finite_cost(amount: str) -> None:
    with pytest.raises(ValueError, match="not a valid cost"):
        CappedBudget(BudgetSettings()).reserve("m", D(amount), T0)


def test_a_thousand_small_costs_add_up_without_rounding_error() -> None:
    capped = CappedBudget(BudgetSettings(per_run_usd=D(1)))
    for _ in range(1000):
        capped.settle(capped.reserve("m", D("0.001"), T0), D("0.001"))
    with pytest.raises(OverBudgetError):
        capped.reserve("m", D("0.000000000000000001"), T0)


class TestAlerts:
    def test_a_cap_alerts_once_at_80_percent_and_once_when_reached(self) -> None:
        alerts: list[CapAlert] = []
        capped = CappedBudget(BudgetSettings(per_run_usd=D(1), models={"m": Caps(per_run_usd=D(2))}), alerts.append)
        for _ in range(10):
            capped.settle(capped.reserve("m", D("0.1"), T0), D("0.1"))
        for _ in range(5):
            with pytest.raises(OverBudgetError):
                capped.reserve("m", D("0.1"), T0)
        assert [(alert.model, alert.span, alert.reached, alert.spent_usd) for alert in alerts] == [
            ("", "run", False, D("0.8")),
            ("", "run", True, D("1.0")),
        ]
        assert [each.coded().code for each in alerts[:2]] == ["budget_nearly_used", "budget_used_up"]
        assert alerts[0].coded().facts == {"scope": "all_models", "span": "run", "cap_usd": "1", "spent_usd": "0.8"}

    def test_an_hourly_cap_alerts_again_in_a_new_hour(self) -> None:
        alerts: list[CapAlert] = []
        capped = CappedBudget(BudgetSettings(per_hour_usd=D(1)), alerts.append)
        for hour in range(3):
            capped.settle(capped.reserve("m", D("0.9"), T0 + hour * NS_PER_HOUR), D("0.9"))
        assert [alert.at for alert in alerts] == [T0, T0 + NS_PER_HOUR, T0 + 2 * NS_PER_HOUR]

    def test_rejected_calls_trigger_one_alert_even_if_nothing_is_spent(self) -> None:
        alerts: list[CapAlert] = []
        capped = CappedBudget(BudgetSettings(per_call_usd=D(1)), alerts.append)
        for _ in range(2):
            with pytest.raises(OverBudgetError):
                capped.reserve("m", D(2), T0)
        assert [(alert.span, alert.reached) for alert in alerts] == [("call", True)]
        assert alerts[0].coded().code == "budget_stopped_call"

    def test_an_alert_callback_can_query_the_budget(self) -> None:
        seen: list[Decimal] = []
        capped = CappedBudget(BudgetSettings(per_run_usd=D(1)), lambda _: seen.append(capped.spent()))
        capped.settle(capped.reserve("m", D(1), T0), D(1))
        assert seen == [D(1), D(1)]


class TestRebuilding:
    def test_a_started_call_without_an_end_counts_at_its_worst_case(self) -> None:
        capped = CappedBudget(BudgetSettings(per_hour_usd=D(1)))
        capped.apply(started("a", "0.50"))
        capped.apply(ended("a", "0.10"))
        capped.apply(started("b", "0.70"))
        assert capped.reserve("m", D("0.20"), T0)
        with pytest.raises(OverBudgetError):
            capped.reserve("m", D("0.01"), T0)

    def test_a_duplicate_event_counts_once(self) -> None:
        capped = CappedBudget(BudgetSettings(per_run_usd=D(1)))
        for event in (started("a", "0.50"), started("a", "0.50"), ended("a", "0.10"), ended("a", "0.10")):
            capped.apply(event, in_run=True)
        capped.apply(started("a", "0.50"), in_run=True)
        assert capped.spent() == D("0.10")

    def test_an_end_event_without_its_start_counts_at_its_actual_cost(self) -> None:
        capped = CappedBudget(BudgetSettings(per_run_usd=D(1)))
        capped.apply(ended("a", "0.90"), in_run=True)
        with pytest.raises(OverBudgetError):
            capped.reserve("m", D("0.11"), T0)

    def test_spending_of_another_run_counts_toward_the_hour_but_not_this_run(self) -> None:
        capped = CappedBudget(BudgetSettings(per_run_usd=D(1), per_hour_usd=D(2)))
        capped.apply(started("a", "1.50"))
        assert capped.spent() == 0
        with pytest.raises(OverBudgetError, match="per hour"):
            capped.reserve("m", D("0.60"), T0)
        assert capped.reserve("m", D("0.50"), T0)


@given(
    st.lists(st.tuples(st.sampled_from("ab"), CENTS, st.floats(0, 1), st.integers(0, 3), st.booleans()), max_size=60)
)
def test_no_order_of_calls_exceeds_a_cap(calls: list[tuple[str, Decimal, float, int, bool]]) -> None:
    """Calls of two models start and end in any order within two hours; each costs at most its worst case."""
    budget = BudgetSettings(
        per_hour_usd=D(5), per_run_usd=D(8), models={"a": Caps(per_hour_usd=D(3), per_run_usd=D(4))}
    )
    capped = CappedBudget(budget)
    begun: list[tuple[Hold, Decimal]] = []
    paid: list[tuple[str, int, Decimal]] = []
    for model, worst, share, half_hour, ends in calls:
        at = T0 + half_hour * NS_PER_HOUR // 2
        try:
            begun.append((capped.reserve(model, worst, at), (worst * D(share)).quantize(D("0.0001"))))
        except OverBudgetError:
            continue
        if ends:
            hold, cost = begun.pop(0)
            capped.settle(hold, min(cost, hold.worst_usd))
            paid.append((hold.model, hold.at // NS_PER_HOUR, min(cost, hold.worst_usd)))
    paid += [(hold.model, hold.at // NS_PER_HOUR, hold.worst_usd) for hold, _ in begun]
    assert sum(cost for _, _, cost in paid) == capped.spent() <= 8
    assert sum(cost for model, _, cost in paid if model == "a") == capped.spent("a") <= 4
    for hour in {hour for _, hour, _ in paid}:
        assert sum(cost for _, at, cost in paid if at == hour) <= 5
        assert sum(cost for model, at, cost in paid if at == hour and model == "a") <= 3


@pytest.mark.parametrize("seed", range(5))
def test_fifty_threads_with_random_failures_never_exceed_a_cap(seed: int) -> None:
    """Each call costs up to its worst case, and failed calls cost all of it. Caps: $1 in total, $0.40 for `a`."""
    capped = CappedBudget(BudgetSettings(per_run_usd=D(1), models={"a": Caps(per_run_usd=D("0.40"))}))
    together = threading.Barrier(50)
    paid: list[tuple[str, Decimal]] = []
    passed: list[Decimal] = []
    refused: list[str] = []

    def ask(number: int) -> None:
        dice = random.Random(seed * 100 + number)
        model = "ab"[number % 2]
        together.wait()
        for _ in range(20):
            try:
                hold = capped.reserve(model, D(dice.randrange(1, 60)) / 1000, T0)
            except OverBudgetError as error:
                refused.append(str(error))
                continue
            if capped.spent() > 1 or capped.spent("a") > D("0.40"):
                passed.append(capped.spent())
            cost = hold.worst_usd if dice.random() < 0.3 else hold.worst_usd * dice.randrange(0, 100) / 100
            capped.settle(hold, cost)
            paid.append((model, cost))

    with ThreadPoolExecutor(50) as pool:
        list(pool.map(ask, range(50)))
    assert not passed
    assert refused
    assert D("0.9") < sum(cost for _, cost in paid) == capped.spent() <= 1
    assert sum(cost for model, cost in paid if model == "a") == capped.spent("a") <= D("0.40")
