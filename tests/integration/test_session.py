"""A live session archived in a lake replays to the same decisions, byte for byte."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import msgspec
import pytest

from quorum.connectors.store.opening import open_store
from quorum.schemas.base import Event
from quorum.schemas.events.market import BarClosed
from quorum.storage.book.files import load_book
from quorum.storage.log import DERIVED_TOPICS
from quorum.streams.kafka.settings import ENVIRONMENT, Kafka
from tests.cli.commands import quorum
from tests.integration.lakes import archiving, behind
from tests.integration.session import Session, sample_events, write_live_book

pytestmark = pytest.mark.nightly

BARS = 400


def with_contradictions(events: Iterator[Event]) -> Iterator[Event]:
    """Repeat every fiftieth bar at ten times its price."""
    bars = count(1)
    for event in events:
        yield event
        if isinstance(event, BarClosed) and next(bars) % 50 == 0:
            wrong = {name: getattr(event, name) * 10 for name in ("open", "high", "low", "close")}
            yield msgspec.structs.replace(event, **wrong)


def orders(run: Path) -> list[str]:
    return [json.loads(line)["id"] for line in (run / "log" / "orders.jsonl").read_bytes().splitlines()]


def caveats(run: Path) -> list[str]:
    """Return a run's caveats, without those about votes that a busy machine has made late."""
    found: list[str] = json.loads((run / "summary.json").read_bytes())["caveats"]
    return [each for each in found if not each.startswith(("The model ", "The fallback "))]


def test_an_archived_session_replays_with_identical_decisions(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT + "BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv(ENVIRONMENT + "NAMESPACE", kafka.namespace)
    path, lake = tmp_path / "btc.yaml", tmp_path / "lake"
    book, session = write_live_book(path, "btc"), Session(kafka, tmp_path)
    session.books.append(path)
    try:
        with archiving(kafka, open_store(str(lake)), every_s=1.0):
            session.start("live")
            session.wait_for_clocks(book)
            events = with_contradictions(sample_events(book, BARS))
            while session.send_events(events, pause_s=0.01, limit=50):
                session.wait_until_processed(book)  # an order fills only on bars that come after it
            session.wait_until_settled(book)
            session.close()  # no more records are written
            session.wait_for("all is archived", lambda: not behind(kafka, str(lake)))
    finally:
        session.close()
    assert quorum("books", "export", "btc", "--out", tmp_path / "live").code == 0

    again = quorum("replay", path, "--archive", lake, "--engine", "journal", "--out", tmp_path / "again", "--no-report")
    assert again.code == 0, again
    (caveat,) = caveats(tmp_path / "again")
    assert caveat == f"All {len(orders(tmp_path / 'live'))} orders and cancels match the live session."
    assert orders(tmp_path / "live")
    for topic in DERIVED_TOPICS:
        live, replayed = ((tmp_path / run / "log" / f"{topic}.jsonl").read_bytes() for run in ("live", "again"))
        decided = [line for line in live.splitlines() if b'"SoftwareChanged"' not in line]
        assert replayed.splitlines()[: len(decided)] == decided, topic
    assert (tmp_path / "live" / "log" / "portfolio.jsonl").read_bytes(), "something was filled"
    assert quorum("audit", tmp_path / "again").code == 0

    other = quorum("replay", path, "--archive", lake, "--out", tmp_path / "other", "--no-report")
    assert other.code == 0, other
    session_found, left_out = caveats(tmp_path / "other")
    assert "--engine journal replays the session's own inputs" in session_found
    assert left_out.endswith(f": {BARS // 50} conflict.")
    assert quorum("audit", tmp_path / "other").code == 0

    path.write_text(path.read_text().replace("order_pct: 10.0", "order_pct: 5.0"))
    assert load_book(path).risk.order_pct == 5.0
    changed = quorum(
        "replay", path, "--archive", lake, "--engine", "journal", "--out", tmp_path / "changed", "--no-report"
    )
    assert changed.code == 0, changed
    assert "decisions differ: the live session places an order to" in caveats(tmp_path / "changed")[0]
