"""Turns the roles of an embedded book."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from quorum.schemas.base import NS_PER_S
from quorum.streams.supervisor.restart_loop import Threads
from quorum.streams.transports.embedded import log as embedded_log
from tests.support.patience import PATIENCE_S
from tests.support.streams.transports.embedded.rig import Rig


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(embedded_log, "CONFIRM_S", PATIENCE_S)


def recently(seconds: int = 600) -> int:
    return (time.time_ns() // NS_PER_S - seconds) * NS_PER_S


@contextmanager
def turning(rig: Rig) -> Iterator[None]:
    """Let the host take its own turns, by the real clock."""
    rig.host._steady_clock = rig.host._latest_valid_time = rig.strategy._clock = time.time_ns
    with Threads() as threads:
        threads.run_once("host", rig.host)
        threads.run_once("strategy", rig.strategy)
        yield
    assert not threads.failures
