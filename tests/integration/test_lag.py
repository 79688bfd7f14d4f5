"""With real workers, the metrics, `/readyz` and the status name a sequencer that cannot keep up, and no other role."""

import json
import re
import time
from contextlib import closing
from pathlib import Path

import pytest

from deploy.kafka.broker import free_port
from quorum.schemas.events.market import TradeTicked
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.cli.commands import quorum
from tests.support.health import page_at
from tests.support.integration.session import Session, settings_of, write_live_book

pytestmark = pytest.mark.nightly

ROLES = ("sequencer", "desk", "strategy", "gateway", "bars")
TICKS = 20_000
SLOW_SEQUENCER = """
import time
from pathlib import Path
from quorum.streams.workers.sequencer import inputs, sharing, writer

inputs.MAX_RECORDS = sharing.MAX_RECORDS = 200
write = writer.Journal.write

def slow_write(*arguments):
    time.sleep(1 if Path({file!r}).exists() else 0)
    write(*arguments)

writer.Journal.write = slow_write
"""


def test_a_slow_sequencer_is_named(kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    slow = tmp_path / "slow"
    ports = {role: free_port() for role in ROLES}
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)

    def page(role: str, name: str) -> str:
        return page_at(f"http://127.0.0.1:{ports[role]}/{name}").text

    def why_behind(role: str) -> str:
        return str(json.loads(page(role, "readyz"))["reasons"].get("lag", ""))

    def has_caught_up(role: str) -> bool:
        return f'quorum_lag_seconds{{part="{role}' in page(role, "metrics") and not why_behind(role)

    def unread_ticks() -> float:
        series = r'quorum_sequencer_lag_offsets{.*topic="ticks"} (\S+)'
        return sum(map(float, re.findall(series, page("sequencer", "metrics"))))

    with closing(Session(kafka, tmp_path, SLOW_SEQUENCER.format(file=str(slow)))) as session:
        session.books = [tmp_path / "alpha.yaml"]
        for role in ROLES:
            session.start("ops", "worker", role, f"--metrics-port={ports[role]}")
        session.wait_for_clocks(book)
        session.wait_for("all report their lag", lambda: all(map(has_caught_up, ROLES)))

        slow.touch()
        now = time.time_ns()
        key = book.instruments[0].id
        session.send_events(
            TradeTicked(id=f"t{n}", key=key, occurred_at=now, observed_at=now, price=100.0, size=1.0)
            for n in range(TICKS)
        )
        session.wait_for("the sequencer is not ready", lambda: "offsets of ticks" in why_behind("sequencer"))
        assert re.match(r"sequencer-\d+ is \d+ s behind", why_behind("sequencer"))
        unread = unread_ticks()
        assert unread > TICKS / 2
        session.wait_for("the metric follows", lambda: 0 < unread_ticks() < unread)

        (status,) = json.loads(quorum("status", "--json").out)["books"]
        assert (status["state"], status["late_roles"]) == ("behind", ["sequencer"])
        assert status["reason"].startswith("the sequencer is behind, with ")
        session.wait_for("the others keep up", lambda: all(map(has_caught_up, ROLES[1:])))

        slow.unlink()
        session.wait_for("the backlog is gone", lambda: has_caught_up("sequencer") and unread_ticks() == 0)
