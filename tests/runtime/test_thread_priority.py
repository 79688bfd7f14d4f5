"""Other threads wait for urgent work, but never all of the time."""

import pytest

from quorum.runtime import thread_priority


def test_others_wait_only_during_urgent_work_and_keep_their_share(monkeypatch: pytest.MonkeyPatch) -> None:
    shared = thread_priority.Priority()
    waits = list[float]()
    worked_s = 0.0
    monkeypatch.setattr(thread_priority, "perf_counter", lambda: worked_s + sum(waits))
    monkeypatch.setattr(shared._free, "wait", waits.append)
    with pytest.raises(KeyError), shared.urgent():
        raise KeyError
    shared.yield_to_urgent_threads()
    assert not waits
    with shared.urgent():
        for _ in range(2_000):
            shared.yield_to_urgent_threads()
            worked_s += 0.001
    assert sum(waits) / (worked_s + sum(waits)) == pytest.approx(thread_priority.MAX_SHARE, abs=0.02)
