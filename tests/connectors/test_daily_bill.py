"""The budgets of one payer share their caps per hour and day through this machine's bill."""

import os

import pytest

from quorum.connectors.budget import CappedBudget, OverBudgetError
from quorum.files.user_folders import bills_folder
from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR
from quorum.schemas.book.voters import BudgetSettings, Caps
from tests.support.connectors.models.calls import T0, D, ended, started

DAILY = BudgetSettings(per_day_usd=D(1))


def budget(settings=DAILY, payer="b"):
    return CappedBudget(settings, agreed=["m", "other"], payer=payer)


@pytest.mark.parametrize(
    ("settings", "span_ns"),
    [
        (DAILY, NS_PER_DAY),
        (BudgetSettings(per_hour_usd=D(1)), NS_PER_HOUR),
        (BudgetSettings(models={"m": Caps(per_day_usd=D(1))}), NS_PER_DAY),
    ],
)
def test_an_open_call_counts_for_others_at_its_worst_and_then_at_its_cost(settings, span_ns):
    one, other = budget(settings), budget(settings)
    hold = one.reserve("m", D("0.8"), T0)
    with pytest.raises(OverBudgetError):
        other.reserve("m", D("0.3"), T0)
    one.settle(hold, D("0.7"))
    assert other.reserve("m", D("0.3"), T0)
    with pytest.raises(OverBudgetError):
        one.reserve("m", D("0.01"), T0)
    assert one.reserve("m", D(1), T0 + span_ns)
    assert budget(settings, "another book").reserve("m", D(1), T0)


def test_a_call_that_is_read_back_from_a_log_counts_once():
    call = started("a", "0.6")
    budget().reserve("m", call.worst_cost_usd, call.observed_at)
    restarted = budget()
    restarted.apply(call)
    assert restarted.spent_today(T0) == D("0.6")


@pytest.mark.parametrize("was_sent_here", [True, False])
def test_the_end_of_an_earlier_batch_corrects_only_what_this_machine_has_reserved(was_sent_here):
    call = started("a", "0.6")
    budget().reserve("m", call.worst_cost_usd, call.observed_at + (not was_sent_here))
    collecting = budget()
    collecting.apply(call)
    collecting.take_over(call)
    collecting.apply(ended(call.id, "0.1"))
    assert budget().spent_today(T0) == D("0.1" if was_sent_here else "0.6")


def test_a_line_that_was_cut_hides_no_other():
    budget().charge("m", D("0.25"), T0)
    (file,) = bills_folder().iterdir()
    file.write_bytes(file.read_bytes() + b'\n["m",1')
    budget().charge("m", D("0.25"), T0)
    assert budget().spent_today(T0) == D("0.5")


def test_old_bills_are_removed():
    budget().charge("m", D(1), T0)
    (old,) = bills_folder().iterdir()
    os.utime(old, (0, 0))
    budget().charge("m", D(1), T0 + NS_PER_DAY)
    assert not old.exists()


def test_without_a_usable_folder_a_process_keeps_its_own_cap_and_warns_once(tmp_path, monkeypatch, caplog):
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    alone = budget()
    alone.settle(alone.reserve("m", D(1), T0), D(1))
    with pytest.raises(OverBudgetError):
        alone.reserve("m", D("0.01"), T0)
    assert len(caplog.records) == 1
