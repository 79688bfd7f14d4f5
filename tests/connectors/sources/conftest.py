"""The imitated services, and a clock that only waits advance."""

from collections.abc import Iterator

import pytest

from quorum.connectors.sources import service
from tests.support.connectors.sources.services import Services


@pytest.fixture(autouse=True)
def waits(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    waited: list[float] = []
    monkeypatch.setattr(service, "sleep", waited.append)
    monkeypatch.setattr(service, "monotonic", lambda: sum(waited))
    monkeypatch.setattr(service, "_next_turn", {})
    return waited


@pytest.fixture
def services(monkeypatch: pytest.MonkeyPatch) -> Iterator[Services]:
    with Services() as served:
        for name, value in served.environment.items():
            monkeypatch.setenv(name, value)
        yield served
