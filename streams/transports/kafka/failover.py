"""Repeats a request while another broker takes over.

librdkafka moves fetches, writes and transactions to a new leader by itself. A question, such as where a partition ends,
goes to the broker that the client last knew, and fails or waits there. The cluster also keeps naming a dead broker
until its session has expired, which takes nine seconds by default.
"""

import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from confluent_kafka import OFFSET_INVALID, KafkaException, TopicPartition
from confluent_kafka import KafkaError as Code
from confluent_kafka.admin import ListOffsetsResultInfo

FAILOVER_S = 30.0
"""Seconds that a cluster gets to replace a broker. If that was the controller, an election comes first."""
STALE_S = 5.0
"""Seconds for which a broker may lag behind the others, as when it wakes up and has not heard that it was replaced."""
ATTEMPT_S = 2.0
"""Seconds after which a request is first repeated. Later attempts get longer, in case the broker is only slow."""
PAUSE_S = 0.1
_PASSING = frozenset(
    """
    LEADER_NOT_AVAILABLE NOT_LEADER_FOR_PARTITION FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH OFFSET_NOT_AVAILABLE
    REPLICA_NOT_AVAILABLE BROKER_NOT_AVAILABLE KAFKA_STORAGE_ERROR NOT_CONTROLLER REQUEST_TIMED_OUT NETWORK_EXCEPTION
    NOT_COORDINATOR COORDINATOR_NOT_AVAILABLE COORDINATOR_LOAD_IN_PROGRESS
    _WAIT_COORD _TIMED_OUT _TIMED_OUT_QUEUE _TRANSPORT _RESOLVE _ALL_BROKERS_DOWN _DESTROY_BROKER
    """.split()
)
"""Errors while a partition, a group or the cluster gets a leader."""
_UNKNOWN = frozenset({"UNKNOWN_TOPIC_OR_PART", "_UNKNOWN_TOPIC", "_UNKNOWN_PARTITION", "_NOENT"})
"""Errors for a topic that does not exist, or that one broker has not heard of yet."""


def listed_offset(answer: Future[ListOffsetsResultInfo]) -> int:
    """Return the offset in an answer to `list_offsets`. Raises KafkaException.

    If one leader is silent, librdkafka drops the error and reports the offset -1001, which looks like an emptied topic.
    """
    offset: int = answer.result().offset
    if offset == OFFSET_INVALID:
        raise KafkaException(Code(Code.REQUEST_TIMED_OUT, "a partition's leader is silent"))
    return offset


def without_errors(answers: list[TopicPartition]) -> list[TopicPartition]:
    """Return per-partition results unchanged, or raise KafkaException if any of them carries an error.

    Unchecked, a failed partition would look like one without an offset.
    """
    for each in answers:
        if each.error is not None:
            raise KafkaException(each.error)
    return answers


def persist[T](request: Callable[[float], T], refresh: Callable[[float], int], timeout_s: float, *also: str) -> T:
    """Call `request`, retrying while another broker takes over, and return its result. It must be safe to repeat.

    `refresh` makes the client look for the leaders again, and returns the number of brokers. Both functions take a
    timeout in seconds. If there are several brokers, `timeout_s` grows to `FAILOVER_S`, and a topic counts as unknown
    only after `STALE_S`. `also` names further Kafka errors to retry. Raises the last KafkaException.
    """
    began = time.monotonic()
    brokers = 0
    wait_s = min(ATTEMPT_S, timeout_s)
    while True:
        try:
            return request(wait_s)
        except KafkaException as error:
            name = error.args[0].name()
            is_temporary = name in _PASSING or name in also
            if not is_temporary and name not in _UNKNOWN:
                raise
            if brokers > 1 or time.monotonic() - began < timeout_s:
                with suppress(KafkaException):
                    brokers = max(brokers, refresh(wait_s))
            alone_s, replicated_s = (timeout_s, max(timeout_s, FAILOVER_S)) if is_temporary else (0.0, STALE_S)
            waited_s = time.monotonic() - began
            left_s = (replicated_s if brokers > 1 else alone_s) - waited_s
            if left_s < PAUSE_S:
                raise
        wait_s = left_s if brokers == 1 else min(left_s, max(ATTEMPT_S, waited_s / 4))
        time.sleep(PAUSE_S)
