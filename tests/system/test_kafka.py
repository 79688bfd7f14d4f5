"""The simulation's cluster passes the contract that Apache Kafka passes."""

from collections.abc import Callable
from functools import partial

import pytest

from tests.support.streams.transports.kafka.contract import CHECKS, Cluster
from tests.support.system.kafka.broker import Broker
from tests.support.system.kafka.consumer import Consumer
from tests.support.system.kafka.producer import Producer
from tests.support.system.kernel import Kernel
from tests.support.system.seams import simulated
from tests.support.system.workers import KAFKA
from tests.support.tiers import sized

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("check", CHECKS)
def test_the_simulated_cluster_keeps_the_contract(check: Callable[[Cluster], None]) -> None:
    for seed in range(sized(2, nightly=10)):
        kernel = Kernel(seed)
        broker = Broker(kernel)
        cluster = Cluster(KAFKA, partial(Consumer, broker), partial(Producer, broker), kernel.sleep)
        with simulated(broker, {}):
            kernel.run(partial(check, cluster))
