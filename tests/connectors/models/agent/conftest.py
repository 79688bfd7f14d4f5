from collections.abc import Iterator

import pytest

from quorum.replay.point_in_time import Known
from tests.support.connectors.models.agent.rig import market
from tests.support.connectors.models.scripted_model import Scripted, scripted


@pytest.fixture
def model() -> Iterator[Scripted]:
    with scripted() as server:
        yield server


@pytest.fixture(scope="session")
def known(tmp_path_factory: pytest.TempPathFactory) -> Known:
    return market(tmp_path_factory.mktemp("whole"), has_future=True)
