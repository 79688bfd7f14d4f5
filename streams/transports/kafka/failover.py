"""Repeats a request while another broker takes over.

librdkafka moves fetches, writes and transactions to a new leader by itself. A request, such as where a partition ends,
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
_TEMPORARY_ERRORS = frozenset(
    """
    LEADER_NOT_AVAILABLE NOT_LEADER_FOR_PARTITION FENCED_LEADER_EPOCH UNKNOWN_LEADER_EPOCH OFFSET_NOT_AVAILABLE
    REPLICA_NOT_AVAILABLE BROKER_NOT_AVAILABLE KAFKA_STORAGE_ERROR NOT_CONTROLLER REQUEST_TIMED_OUT NETWORK_EXCEPTION
    NOT_COORDINATOR COORDINATOR_NOT_AVAILABLE COORDINATOR_LOAD_IN_PROGRESS
    _WAIT_COORD _TIMED_OUT _TIMED_OUT_QUEUE _TRANSPORT _RESOLVE _ALL_BROKERS_DOWN _DESTROY_BROKER
    """.split()
)
"""Errors while a partition, a group or the cluster gets a leader."""
_UNKNOWN_TOPIC_ERRORS = frozenset({"UNKNOWN_TOPIC_OR_PART", "_UNKNOWN_TOPIC", "_UNKNOWN_PARTITION", "_NOENT"})
"""Errors for a topic that does not exist, or that one broker has not heard of yet."""


def offset_in_answer(answer: Future[ListOffsetsResultInfo]) -> int:
    """Return the offset in an answer to `list_offsets`. Raises KafkaException.

    If one leader is silent, librdkafka drops the error and reports the offset -1001, which looks like an emptied topic.
    """
    offset: int = answer.result().offset
    if offset == OFFSET_INVALID:
        raise KafkaException(Code(Code.REQUEST_TIMED_OUT, "a partition's leader is silent"))
    return offset


def raise_on_partition_error(answers: list[TopicPartition]) -> list[TopicPartition]:
    """Return per-partition results unchanged, or raise KafkaException if any of them carries an error.

    Unchecked, a failed partition would look like one without an offset.
    """
    for answer in answers:
        if answer.error is not None:
            raise KafkaException(answer.error)
    return answers


def retry_during_failover[T](
    request: Callable[[float], T], refresh_leaders: Callable[[float], int], timeout_s: float, *retried_errors: str
) -> T:
    """Call `request`, retrying while another broker takes over, and return its result. It must be safe to repeat.

    `refresh_leaders` makes the client look for the leaders again, and returns the number of brokers. Both functions
    take a timeout in seconds. `retried_errors` names further Kafka errors to retry. Raises the last KafkaException.
    """
    began_at = time.monotonic()
    broker_count = 0  # unknown until a refresh succeeds
    attempt_timeout_s = min(ATTEMPT_S, timeout_s)
    while True:
        try:
            return request(attempt_timeout_s)
        except KafkaException as error:
            error_name = error.args[0].name()
            is_temporary = error_name in _TEMPORARY_ERRORS or error_name in retried_errors
            if not is_temporary and error_name not in _UNKNOWN_TOPIC_ERRORS:
                raise

            # Past `timeout_s`, looking for new leaders is worthwhile only if there is another broker to take over.
            if broker_count > 1 or time.monotonic() - began_at < timeout_s:
                with suppress(KafkaException):
                    broker_count = max(broker_count, refresh_leaders(attempt_timeout_s))

            # The total time depends on whether the error is temporary, or else an unknown topic.
            if broker_count > 1 and is_temporary:
                total_timeout_s = max(timeout_s, FAILOVER_S)  # the cluster needs time to replace a leader
            elif broker_count > 1:
                total_timeout_s = STALE_S  # this broker may not have heard of a new topic yet
            elif is_temporary:
                total_timeout_s = timeout_s
            else:
                total_timeout_s = 0.0  # a single broker knows all topics
            waited_s = time.monotonic() - began_at
            remaining_s = total_timeout_s - waited_s
            if remaining_s < PAUSE_S:
                raise

        # Nobody can take over from a single broker, so it gets all remaining time. Otherwise attempts grow slowly, in
        # case the broker is only slow.
        attempt_timeout_s = remaining_s if broker_count == 1 else min(remaining_s, max(ATTEMPT_S, waited_s / 4))
        time.sleep(PAUSE_S)
