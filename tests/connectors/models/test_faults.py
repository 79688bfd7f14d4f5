"""Faults of model providers, through the real SDKs: each ends in the event that the table in `faults` lists."""

import time
from collections.abc import Iterator
from decimal import Decimal
from unittest.mock import Mock

import pytest

from quorum.connectors.models import client
from quorum.connectors.voters.protocol import Failure, Opinion
from quorum.replay.cassette.gateway import answered
from quorum.schemas.checks import check
from quorum.schemas.codec import encode
from tests.support.connectors.models.asking import KEY, USED_USD, Desk, keys, question, settings_of
from tests.support.connectors.models.faults import FAULTS, GOOD, Fault
from tests.support.connectors.models.servers import VOTE, WIRES, Server, Wire, serving
from tests.support.connectors.models.streaming import STREAMS, THROUGH_LIBRARY, label_of
from tests.support.patience import wait_for

pytestmark = pytest.mark.slow

__all__ = ["keys"]


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with serving() as made:
        yield made


@pytest.fixture(autouse=True)
def _soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "WAIT_S", 0.01)
    monkeypatch.setattr(client, "time", Mock(wraps=time, monotonic=lambda: 0.0))  # only the call itself takes time


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.what)
@pytest.mark.parametrize("wire", [*WIRES, *THROUGH_LIBRARY, *STREAMS], ids=label_of)
def test_each_provider_fault_yields_its_documented_event_and_cost(wire: Wire, fault: Fault, server: Server) -> None:
    server.plays(fault.script(wire))
    elsewhere = {} if server.script else {"endpoint": "http://127.0.0.1:9"}
    desk = Desk(settings_of(wire, server, max_reply_tokens=1024, **elsewhere))

    answer = desk.ask(fault.within_s)

    if any(response.silent or response.drip_s for response in server.script):
        wait_for(lambda: bool(server.requests))  # an abandoned call may send its request late
    verdict = answered(question(), answer, 100)
    check(verdict)
    assert getattr(verdict, "reason", "VerdictGiven") == fault.event
    assert len(desk.starts) == fault.calls
    assert len(server.requests) in (fault.calls, 0 if not server.script else fault.calls)
    worst = sum((start.worst_cost_usd for start in desk.starts), Decimal(0))
    unfit = fault.event == "unparsable" or "fit" in fault.what
    reported_usd = USED_USD * (fault.calls if unfit else 1)
    assert answer.cost_usd == {"reported": reported_usd, "worst": worst, "nothing": Decimal(0)}[fault.charged]
    assert all(secret not in encode(event).decode() for event in (verdict, *desk.events) for secret in (KEY, "sk-te"))


@pytest.mark.parametrize("wire", [*WIRES, *THROUGH_LIBRARY, *STREAMS], ids=label_of)
def test_a_valid_answer_yields_its_opinion_and_token_usage(wire: Wire, server: Server) -> None:
    server.plays([wire.votes(GOOD)])
    desk = Desk(settings_of(wire, server))

    answer = desk.ask()

    assert answer.said == Opinion(**{**VOTE, "key_factors": tuple(VOTE["key_factors"])})
    assert (answer.prompt_tokens, answer.reply_tokens, answer.model_version) == (1000, 50, wire.model_version)
    [end] = desk.ends
    assert (end.outcome, end.reply, end.reply_sha256) == ("answered", GOOD, answer.reply_sha256)


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.kind)
def test_a_retry_tells_the_model_why_its_answer_was_invalid(wire: Wire, server: Server) -> None:
    server.plays([wire.votes(GOOD.replace("0.7", "1.7")), wire.votes(GOOD)])
    desk = Desk(settings_of(wire, server))
    desk.ask()
    first, second = (str(request.body["messages"]) for request in server.requests)
    assert "1.7 is not between 0 and 1" not in first
    assert "1.7 is not between 0 and 1" in second
    assert [end.outcome for end in desk.ends] == ["unparsable", "answered"]
    assert len({start.sent_sha256 for start in desk.starts}) == 2


@pytest.mark.parametrize("wire", WIRES, ids=lambda wire: wire.kind)
def test_a_prose_answer_is_recorded_but_is_not_a_vote(wire: Wire, server: Server) -> None:
    server.plays([wire.votes(text="I'd say BUY \x1b[31m!")])
    desk = Desk(settings_of(wire, server))
    assert isinstance(desk.ask().said, Failure)
    assert desk.ends[0].reply == "I'd say BUY [31m!"
