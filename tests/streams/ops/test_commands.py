"""An operator is never told that nothing was sent if the command may trade, nor that an existing book is new."""

from unittest import mock

import pytest

from quorum.schemas.errors import BookError, KafkaError, UnconfirmedError
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.lifecycle import BookChanged
from quorum.streams import kafka_log
from quorum.streams.ops.changes import start_of
from quorum.streams.ops.command_outcome import CommandOutcome
from quorum.streams.ops.commands import command
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.workers.sequencer.registry import loaded_registry
from tests.support.agents.builders import make_book, make_input

KILL = make_input(KillSwitchPulled, 1, "book", operator="ann", reason="test")


def kill(**steps: mock.Mock) -> CommandOutcome:
    working = {"publisher": mock.Mock(), "_await_outcome": mock.Mock(return_value=CommandOutcome(seq=7))}
    with mock.patch.object(kafka_log, "bounds_of", return_value={}):
        event_log = kafka_log.KafkaLog(Kafka())
        stand_ins = working | steps
        # A stand-in for a method that no longer exists would let the real one connect to a broker.
        assert all(hasattr(event_log, name) for name in stand_ins)
        vars(event_log).update(stand_ins)
        return command(event_log, KILL, 1, sign=False)


@pytest.mark.parametrize(
    ("step", "error", "status"),
    [
        ("publisher", UnconfirmedError, "sent"),
        ("_await_outcome", KafkaError, "sent"),
        ("watcher", KafkaError, "journaled"),
    ],
)
def test_a_failure_after_sending_leaves_the_effect_unknown(step: str, error: type[Exception], status: str) -> None:
    outcome = kill(**{step: mock.Mock(side_effect=error("gone"))})
    assert (outcome.status, outcome.watch_error) == (status, "gone")
    assert "may have taken effect" in outcome.sentence(KILL, 1)
    assert "POSITIONS MAY STILL BE OPEN" in outcome.sentence(KILL, 1)


def test_a_command_that_the_broker_rejects_is_an_error() -> None:
    with pytest.raises(KafkaError):
        kill(publisher=mock.Mock(side_effect=KafkaError("denied")))


def test_a_book_whose_settings_are_unreadable_does_not_start_as_a_new_one() -> None:
    event_log = mock.Mock()
    event_log.tail().catch_up.return_value = [[make_input(BookChanged, 1, "book", book="book", settings='{"gone":1}')]]
    with pytest.raises(BookError, match="gone"):
        start_of(loaded_registry(event_log), make_book())
