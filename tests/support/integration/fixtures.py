"""The fixture that finds a JDK."""

import os
from typing import NoReturn

import pytest

from deploy.kafka.broker import what_is_missing

NO_KAFKA = "no Kafka: "


@pytest.fixture(scope="session")
def _jdk() -> None:
    """Skip tests that start their own brokers if this machine cannot run one."""
    if reason := what_is_missing():
        _miss(reason)


def _miss(reason: str) -> NoReturn:
    if os.environ.get("QUORUM_REQUIRE_KAFKA") == "1":
        pytest.fail(f"{NO_KAFKA}{reason}")
    pytest.skip(f"{NO_KAFKA}{reason}")
