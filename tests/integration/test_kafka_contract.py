"""Apache Kafka passes the contract that the simulation's cluster is held to."""

import time
from collections.abc import Callable

import pytest
from confluent_kafka import Consumer, Producer

from quorum.streams.transports.kafka.settings import Kafka
from tests.support.streams.transports.kafka.contract import CHECKS, Cluster

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize("check", CHECKS)
def test_kafka_keeps_the_contract(kafka: Kafka, check: Callable[[Cluster], None]) -> None:
    check(Cluster(kafka, Consumer, Producer, time.sleep))
