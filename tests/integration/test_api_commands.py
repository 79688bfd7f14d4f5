"""Commands through the API, on a real Kafka: the response says what the journal and the desk made of each."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx2
import pytest
from msgspec.structs import replace

from quorum.api import idempotent_commands
from quorum.schemas.events.control import BookPaused, Command, KillSwitchPulled, RulesChanged
from quorum.streams.ops.command_signing import public_key
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.api.serving import serving
from tests.support.integration.control import entries
from tests.support.integration.served import serving_live
from tests.support.integration.threads import BOOK, deciding, sequencing
from tests.support.patience import PATIENCE_S, wait_for


def send(caller: httpx2.Client, command: str, key: str = "", **more: Any) -> dict[str, Any]:
    """Return the receipt of a command, with the HTTP status as `code`."""
    body = {"command": command, "reason": f"time to {command}", "wait_s": PATIENCE_S, **more}
    response = caller.post("/api/v1/books/live:btc/commands", json=body, headers={"idempotency-key": key})
    return response.json() | {"code": response.status_code}


def test_each_command_is_journaled_with_who_and_why(kafka: Kafka) -> None:
    names = ("pause", "kill", "resume", "confirm", "decline", "accept", "reject")
    with serving_live(kafka) as server:
        ann = server.person()
        receipts = [send(ann, name) for name in names[:3]] + [send(ann, name, target="gone") for name in names[3:]]
        with ann.stream("GET", "/api/v1/stream") as stream:
            heads = (json.loads(line[6:])["books"][0] for line in stream.iter_lines() if line.startswith("data: "))
            first = next(heads)
            wait_for(lambda: next(heads)["last_seq"] > first["last_seq"])
    assert [(each["code"], each["status"]) for each in receipts] == [(200, "done")] * 3 + [(409, "refused")] * 4
    logged = [each for each in entries(kafka, Command) if each.operator == "web:ann"]
    assert [(each.id, each.seq) for each in logged] == [(each["id"], each["seq"]) for each in receipts]
    assert [getattr(each, "reason", "") for each in logged] == [f"time to {name}" for name in names]


@pytest.mark.nightly
def test_retries_are_journaled_once_even_in_parallel_and_after_a_restart(kafka: Kafka) -> None:
    with serving_live(kafka) as server, ThreadPoolExecutor() as pool:
        first, second = pool.map(lambda bot: send(bot, "pause", "a"), [server.client("operate") for _ in range(2)])
    assert (first["status"], second["status"], first["seq"]) == ("done", "done", second["seq"])
    with serving(kafka=kafka) as server:
        wait_for(lambda: bool(server.sources.all()))
        bot = server.client("operate")
        waiting = send(bot, "pause", "b", wait_s=0)
        assert (waiting["code"], waiting["status"], waiting["seq"]) == (202, "sent", 0)
        with sequencing(kafka), deciding(kafka):
            again = send(bot, "pause", "a")
            later = send(bot, "pause", "b")
    assert (again["seq"], again["is_repeat"], later["status"]) == (first["seq"], True, "done")
    assert [each.id for each in entries(kafka, BookPaused)] == [first["id"], waiting["id"]]


def test_a_busy_server_still_sends_a_kill(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    with serving_live(kafka) as server:
        server.app.state.commander._waiting[False] = idempotent_commands.MAX_WAITING
        assert send(server.person(), "pause")["code"] != 429, "proposals have slots of their own"
        monkeypatch.setattr(idempotent_commands, "MAX_WAITING", 0)
        assert [send(server.person(), name)["code"] for name in ("resume", "kill")] == [429, 202]
        wait_for(lambda: bool(entries(kafka, KillSwitchPulled)))


def test_a_token_signs_only_if_it_was_issued_to(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_OPERATOR_KEY", str(tmp_path / "ann.key"))  # would sign for any name
    with serving_live(kafka, replace(BOOK, operators={"ann": public_key("ann")})) as server:
        namesake = send(server.client("operate", name="ann"), "pause")
        deputy = send(server.client("operate", signs_as="ann"), "pause")
    assert (namesake["status"], deputy["status"]) == ("refused", "done")
    unsigned, signed = entries(kafka, BookPaused)
    assert (unsigned.operator, unsigned.signature) == ("token:ann", "")
    assert (signed.operator, signed.id.partition("/")[0]) == ("ann", "token:bot")


@pytest.mark.nightly
def test_limits_change_within_the_books_bounds(kafka: Kafka) -> None:
    with serving_live(kafka) as server:
        ann = server.person()
        assert [send(ann, "limits", changes={"order_pct": pct})["code"] for pct in (1, 999)] == [200, 409]
        assert "needs `changes`" in send(ann, "limits")["detail"]
    assert {(each.operator, each.reason) for each in entries(kafka, RulesChanged)} == {("web:ann", "time to limits")}
