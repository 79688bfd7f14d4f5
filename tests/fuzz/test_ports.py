"""Arbitrary bytes sent to a port never hang it, log a traceback, or publish unsigned or forbidden events."""

import asyncio
import socket
from collections import Counter

import pytest

from quorum.connectors.feeds.settings import WebhookFeed
from quorum.connectors.feeds.webhook import WebhookServer
from quorum.schemas.base import NS_PER_S
from quorum.streams.supervisor.monitoring.health import Health
from quorum.streams.supervisor.monitoring.pages import serve
from tests.support.connectors.feeds.texts_told import RecordingSink, running, until
from tests.support.fuzz.ports import KEY, NOW, SECRET, Case, cases
from tests.support.patience import PATIENCE_S
from tests.support.tiers import sized

HOST = "127.0.0.1"


def test_ports_survive_any_bytes_and_publish_only_signed_news(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("QUORUM_WEBHOOK_SECRET", SECRET)
    for name in ("CUT_S", "REQUEST_S"):  # the server's own timeouts would hide a hang
        monkeypatch.setattr(f"quorum.connectors.bounded_http_server.{name}", 2 * PATIENCE_S)
    with socket.socket() as free:
        free.bind((HOST, 0))
        health_port = free.getsockname()[1]

    async def run() -> tuple[RecordingSink, list[bytes]]:
        sink = RecordingSink(lambda: NOW * NS_PER_S)
        hook = WebhookServer("hook", WebhookFeed(keys={KEY: ("bitcoin",)}, port=0))
        answers: list[bytes] = []
        async with running(hook, sink) as task:
            await until(lambda: hook.port, task)
            ports = {"webhook": hook.port, "health": health_port}
            for at in range(0, len(played), 20):
                answers += await asyncio.gather(*(answer(ports[case.port], case) for case in played[at : at + 20]))
            assert not task.done()
        return sink, answers

    played = list(cases(seed=1, count=sized(600, nightly=3_000)))
    health = Health("w")
    health.running("desk")
    with serve(health, health_port):
        sink, answers = asyncio.run(run())
    ids = [event.id for event in sink.events]
    assert Counter(ids).most_common(1)[0][1] == 1
    assert {case.news for case in played if case.is_intact} <= {*ids} <= {case.news for case in played if case.news}
    statuses = Counter(reply[9:12] for reply in answers)
    assert min(statuses[status] for status in (b"200", b"202", b"400", b"401", b"403")) > sized(1, nightly=20), statuses
    assert [status for status in statuses if status.startswith(b"5")] == []
    assert [record.getMessage() for record in caplog.records if record.exc_info] == []


async def answer(port: int, case: Case) -> bytes:
    """Send a case and return the response; close our side if the server might wait for more data."""
    async with asyncio.timeout(PATIENCE_S):
        reader, writer = await asyncio.open_connection(HOST, port)
        try:
            writer.write(case.data)
            if not case.is_intact:
                await asyncio.sleep(0.01)
                writer.write_eof()
            return await reader.read()
        except ConnectionError:
            return b""
        finally:
            writer.transport.abort()
