"""A limit on processor time grows with the machine's slowness, and an import buys no time."""

import sys
from types import ModuleType
from unittest.mock import Mock

import pytest

from tests.support import patience
from tests.support.patience import cpu_limit


@pytest.fixture(params=[0.01, 10.0], ids=["fast machine", "slow machine"])
def clock(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Return a processor's clock that stands still, except for the `jobs` that a test adds."""
    time = Mock(jobs=0)
    time.process_time = lambda: time.jobs * request.param
    monkeypatch.setattr(patience, "time", time)
    monkeypatch.setattr(patience, "_reference_s", lambda: request.param)
    return time


def test_only_the_work_itself_counts_against_the_limit(clock: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    def work(jobs: int, module: str) -> str:
        if module not in sys.modules:
            monkeypatch.setitem(sys.modules, module, ModuleType(module))
            clock.jobs += 1_000
        clock.jobs += jobs
        return "done"

    assert cpu_limit(5, lambda: work(4, "first_library")) == "done"
    with pytest.raises(AssertionError, match="6 reference jobs"):
        cpu_limit(5, lambda: work(6, "second_library"))
