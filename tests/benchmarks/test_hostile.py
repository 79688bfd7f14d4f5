"""The hostile-market benchmark reports each violation with the seed that reproduces it."""

import pytest

from benchmarks import hostile
from tests.support.simulation import harness
from tests.support.simulation.accounts import Violation

pytestmark = pytest.mark.nightly


def test_a_violation_is_printed_with_its_seed_and_event_log(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(
        harness, "violations", lambda _, events: [Violation("planted", events[9].observed_at, "X", "y")]
    )
    monkeypatch.setattr("sys.argv", ["hostile", "--seed", "7", "--runs", "1", "--show"])
    with pytest.raises(SystemExit, match="1"):
        hostile.main()
    printed = capsys.readouterr().out
    assert ">>> planted, X: y" in printed
    assert "BarClosed" in printed
    assert "│ planted        │ 1     │ 1    │ 7     │ X y" in printed


def test_a_run_that_raises_is_reported_as_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(scenario: object) -> None:
        raise RuntimeError("out of money")

    monkeypatch.setattr(harness, "run", fail)
    _, [violation] = harness.check_seed(7)
    assert (violation.kind, violation.text) == ("raised", "RuntimeError: out of money")
