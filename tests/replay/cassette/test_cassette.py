"""Recorded answers match by model, parameters and prompt; questions that were never sent have no answer."""

import msgspec
import pytest

from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.verdicts import FailReason, VerdictFailed
from tests.support.replay.gateway import T0, request, verdict


def failure(reason: FailReason, **changes: object) -> VerdictFailed:
    asked = request()
    failed = VerdictFailed(
        id="f",
        key="A@x",
        occurred_at=T0,
        observed_at=T0,
        cause=asked.id,
        question="q",
        instrument="A@x",
        model="words",
        reason=reason,
        prompt_sha256=asked.prompt_sha256,
    )
    return msgspec.structs.replace(failed, **changes)


def recorded(*verdicts: object) -> RecordedVerdicts:
    return RecordedVerdicts((f"entry {n}", one) for n, one in enumerate(verdicts))  # type: ignore[misc]


def test_finds_no_answer_recorded_with_other_parameters() -> None:
    record = recorded(verdict(request(), parameters_sha256="a"))
    assert record.find(request(), "a") is not None
    assert record.find(request(), "b") is None
    assert record.find(request()) is None


def test_an_answer_without_parameters_matches_only_offline_voters() -> None:
    record = recorded(verdict(request()))
    assert record.find(request()) is not None
    assert record.find(request(), "a") is None


def test_keeps_one_answer_per_parameter_set_and_rejects_a_contradiction() -> None:
    record = recorded(verdict(request(), parameters_sha256="a"), verdict(request(), parameters_sha256="b", id="v2"))
    found = record.find(request(), "b")
    assert found is not None
    assert found.id == "v2"
    with pytest.raises(ArchiveError, match="contradicts"):
        record.add("entry 2", verdict(request(), parameters_sha256="b", id="v3", action="BUY"))


def test_a_failure_before_the_call_matches_only_its_own_request() -> None:
    record = recorded(failure("timeout"))
    assert record.find(request(), "a") is not None
    assert record.find(request(id="another"), "a") is None


@pytest.mark.parametrize("reason", ["not_recorded", "over_budget"])
def test_ignores_failures_of_questions_never_sent_to_a_model(reason: FailReason) -> None:
    record = recorded(failure(reason, parameters_sha256="a"))
    assert record.find(request(), "a") is None
    assert len(record) == 0


def test_answers_added_one_by_one_are_found_like_those_loaded_at_once() -> None:
    verdicts = [verdict(request(0, id=f"r{n}", observed_at=T0 + n), id=f"v{n}") for n in (3, 1, 2)]
    grown = RecordedVerdicts()
    for number, one in enumerate(verdicts):
        grown.add(f"entry {number}", one)
    for at in range(5):
        asked = request(0, id="stranger", observed_at=T0 + at)
        assert grown.find(asked) == recorded(*verdicts).find(asked)
