"""When a model may be called: its rate limit, its provider's circuit, and the settings of both."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.book.book import Book, Instrument, ModelSettings
from quorum.streams.workers.gateway.rate_limits import (
    FAILURES_IN_A_ROW,
    MIN_CALLS,
    OPEN_NS,
    WINDOW_NS,
    CallRate,
    Circuit,
    endpoint_of,
    model_limits_of,
)

T0 = 1_700_000_000 * NS_PER_S


@given(st.integers(1, 5), st.lists(st.integers(0, 40), max_size=40))
def test_never_exceeds_the_rate_in_any_minute(calls_per_min: int, pauses_s: list[int]) -> None:
    rate = CallRate(calls_per_min)
    now = T0
    made = []
    for pause_s in pauses_s:
        now += pause_s * NS_PER_S
        if rate.free_at() <= now:
            rate.record_call(now)
            made.append(now)
        else:
            in_the_minute = [at for at in made if at > now - NS_PER_MIN]
            assert len(in_the_minute) == calls_per_min, "it waits for nothing"
    for first in made:
        assert sum(first <= at < first + NS_PER_MIN for at in made) <= calls_per_min


def opened(at: int = T0) -> Circuit:
    circuit = Circuit("openai")
    for number in range(FAILURES_IN_A_ROW):
        circuit.record_result(f"r{number}", False, at)
    return circuit


def test_consecutive_failures_open_the_circuit_unless_one_call_succeeds() -> None:
    circuit = Circuit("openai")
    for number in range(3 * FAILURES_IN_A_ROW):
        worked = number % FAILURES_IN_A_ROW == FAILURES_IN_A_ROW - 1
        circuit.record_result(f"r{number}", worked, T0 + number * WINDOW_NS)  # each window contains only one call
        assert circuit.state(T0 + number * WINDOW_NS) == "closed"
    assert opened().state(T0) == "open"
    assert opened().reason == f"{FAILURES_IN_A_ROW} calls in a row failed"


def test_a_high_failure_rate_opens_the_circuit_after_enough_calls() -> None:
    circuit = Circuit("openai")
    for number in range(MIN_CALLS - 1):
        circuit.record_result(f"r{number}", number % 2 == 0, T0)
    assert circuit.admits(T0)
    circuit.record_result("last", False, T0)
    assert not circuit.admits(T0)
    assert circuit.reason == f"{MIN_CALLS // 2} of {MIN_CALLS} calls in 60 s failed"


def test_old_failures_do_not_count() -> None:
    circuit = Circuit("openai")
    for number in range(4 * MIN_CALLS):
        circuit.record_result(f"r{number}", number % 3 != 0, T0 + number * WINDOW_NS // 10)
        assert circuit.admits(T0 + number * WINDOW_NS // 10)


def test_one_successful_trial_closes_a_half_open_circuit() -> None:
    circuit = opened()
    assert not circuit.admits(T0 + OPEN_NS - 1)
    now = T0 + OPEN_NS
    assert (circuit.state(now), circuit.admits(now)) == ("half_open", True)
    circuit.record_start("try", now)
    assert not circuit.admits(now)
    circuit.record_result("late", True, now)  # started before the circuit opened
    assert circuit.state(now) == "half_open"
    circuit.record_result("try", True, now)
    assert (circuit.state(now), circuit.reason) == ("closed", "")
    circuit.record_result("next", False, now)
    assert circuit.admits(now), "the circuit starts over"


def test_a_failed_trial_reopens_the_circuit_and_an_unmade_one_does_not() -> None:
    circuit = opened()
    now = T0 + OPEN_NS
    circuit.record_start("unpaid", now)
    circuit.record_result("unpaid", None, now)
    assert circuit.admits(now)
    circuit.record_start("try", now)
    circuit.record_result("try", False, now)
    assert (circuit.state(now), circuit.state(now + OPEN_NS)) == ("open", "half_open")
    assert circuit.admits(now + OPEN_NS)


@pytest.mark.parametrize(
    ("settings", "name"),
    [
        ({"kind": "bedrock", "region": "eu-west-1"}, "bedrock/eu-west-1"),
        ({"kind": "anthropic"}, "anthropic"),
        ({"kind": "openai", "endpoint": "https://me:SECRET@models.test:8000/v1?key=SECRET"}, "openai/models.test:8000"),
    ],
)
def test_endpoint_names_contain_no_secrets(settings: dict[str, str], name: str) -> None:
    assert endpoint_of(ModelSettings(model_id="m 1", **settings)) == f"{name}/m%201"  # type: ignore[arg-type]


def test_only_voters_with_one_model_id_share_a_circuit() -> None:
    models = {
        "a": ModelSettings(kind="anthropic", model_id="a", max_concurrent=2, max_calls_per_min=3),
        "b": ModelSettings(kind="anthropic", model_id="a"),
        "c": ModelSettings(kind="anthropic", model_id="mistyped"),
        "words": ModelSettings(kind="vader"),
    }
    terms = model_limits_of([Book(name="x", instruments=(Instrument(id="A@x"),), models=models)])
    assert set(terms) == {("x", "a"), ("x", "b"), ("x", "c")}
    a, b, c = (terms["x", name] for name in "abc")
    assert a.circuit is b.circuit is not c.circuit
    assert (a.max_concurrent, b.max_concurrent) == (2, 16)
    assert (a.rate and a.rate.calls_per_min, b.rate) == (3, None)
