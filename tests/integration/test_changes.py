"""Changing the settings or the software of a running book keeps its positions, and the audit passes."""

import subprocess
import sys
from collections.abc import Iterable, Iterator
from decimal import Decimal
from pathlib import Path

import msgspec
import pytest
import yaml

from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.runs.rundir import RunDir
from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.lifecycle import BookChanged, SoftwareChanged
from quorum.schemas.topics import ORDERS
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import change_request, restore_runner
from quorum.streams.ops.commands import command
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.integration.releases import other_release
from tests.support.integration.session import ROOT, Session, sample_events, write_live_book
from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.nightly

BTC = "BTC/USD@synthetic"
ETH = "ETH/USD@synthetic"


def holdings(kafka: Kafka, book: str) -> dict[str, Decimal]:
    desk = restore_runner(KafkaLog(kafka), book).running.desk
    assert desk is not None
    return {name: each.position.quantity for name, each in desk.instruments.items()}


def entries(kafka: Kafka, book: str) -> int:
    """Count the orders that may open a position."""
    orders = [
        decode_trusted(message.value() or b"") for message in read_partition(kafka, ORDERS, partition_of(book), 0)
    ]
    return sum(isinstance(order, OrderRequested) and not order.reduce_only for order in orders)


def twice(events: Iterable[Event]) -> Iterator[Event]:
    """Repeat the events of one instrument for another, so that both prices move alike."""
    for event in events:
        yield event
        if event.key == BTC:
            yield msgspec.structs.replace(event, id=event.id.replace(BTC, ETH), key=ETH)


def quorum(session: Session, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "quorum.cli", *arguments],
        cwd=ROOT,
        env=session.environment(),
        capture_output=True,
        text=True,
        check=False,
    )


def test_editing_a_running_book_keeps_its_positions(kafka: Kafka, tmp_path: Path) -> None:
    path = tmp_path / "alpha.yaml"
    book = write_live_book(path, "alpha", (BTC, ETH))
    other = write_live_book(tmp_path / "beta.yaml", "beta")
    session = Session(kafka, tmp_path)
    session.books = [path, tmp_path / "beta.yaml"]
    try:
        session.start("live", "--worker", "a")
        session.wait_for_clocks(book, other)
        events = twice(sample_events(book, 2_000))
        before: dict[str, Decimal] = {}
        while sum(map(bool, before.values())) < 2:
            assert session.send_events(events, pause_s=0.01, limit=20), "the sample ended before both were held"
            before = holdings(kafka, "alpha")
            if sum(map(bool, before.values())) == 2:
                session.wait_until_settled(book)  # a fill may be on its way
                before = holdings(kafka, "alpha")
        settings = yaml.safe_load(path.read_text(encoding="utf-8"))
        settings["instruments"].reverse()
        settings["instruments"].append({"id": "SOL/USD@synthetic"})
        settings["risk"] |= {"order_pct": 5.0}
        path.write_text(yaml.safe_dump(settings), encoding="utf-8")
        apply = ("books", "apply", str(path), "--reason", "smaller positions")
        assert quorum(session, *apply).returncode == 2, "nobody is there to be asked"
        done = quorum(session, *apply, "--yes", "--wait", str(PATIENCE_S))
        assert done.returncode == 0, done.stderr
        assert "risk.order_pct: 10.0 -> 5.0" in done.stdout
        assert f"keeps a position of {before[BTC].normalize():f}" in done.stdout
        assert holdings(kafka, "alpha") == before | {"SOL/USD@synthetic": Decimal(0)}
        settings["instruments"] = [each for each in settings["instruments"] if each["id"] != ETH]
        path.write_text(yaml.safe_dump(settings), encoding="utf-8")
        refused = quorum(session, "books", "apply", str(path), "--yes", "--wait", str(PATIENCE_S))
        assert refused.returncode == 2
        assert f"{ETH}: cannot leave the book with a position of" in refused.stderr
        late = command(
            KafkaLog(kafka), change_request(load_book(path), "test"), PATIENCE_S
        )  # as if it was flat when requested
        assert "cannot leave the book" in late.refusal
        session.send_events(events, pause_s=0.01, limit=100)
        session.wait_until_settled(book)
        for name in ("alpha", "beta"):
            export(KafkaLog(kafka), name, tmp_path / name)
    finally:
        session.close()
    for name in ("alpha", "beta"):
        audit(tmp_path / name)
    run = RunDir(tmp_path / "alpha")
    assert len(list(run.events("books", BookChanged))) == 2
    assert len(list(run.events("journal", BookChangeRequested))) == 3
    alerts = (tmp_path / "alpha" / "log" / "alerts.jsonl").read_text(encoding="utf-8")
    assert "reconcile" not in alerts
    assert "ProcessingFailed" not in alerts


def test_a_new_release_keeps_positions_and_each_release_audits_its_part(kafka: Kafka, tmp_path: Path) -> None:
    path = tmp_path / "alpha.yaml"
    book = write_live_book(path, "alpha")
    session = Session(kafka, tmp_path)
    session.books = [path]
    events = sample_events(book, 2_000)
    try:
        first = session.start("live", "--worker", "a")
        session.wait_for_clocks(book)
        while not any(holdings(kafka, "alpha").values()):
            assert session.send_events(events, pause_s=0.01, limit=20)
            session.wait_until_settled(book)
        session.stop(first)
        before = holdings(kafka, "alpha")
        ordered = entries(kafka, "alpha")
        session.root = other_release(tmp_path / "release")
        session.start("live", "--worker", "a")
        seq = session.processed_seq(book)
        session.wait_for("the other release goes on", lambda: session.processed_seq(book) > seq)
        assert holdings(kafka, "alpha") == before
        while entries(kafka, "alpha") == ordered:  # both releases decide the same in everything else
            assert session.send_events(events, pause_s=0.01, limit=50)
            session.wait_until_settled(book)
        export(KafkaLog(kafka), "alpha", tmp_path / "run")
    finally:
        session.close()
    began, changed = RunDir(tmp_path / "run").events("books", SoftwareChanged)
    assert (began.seq, changed.previous_code_sha256) == (0, began.code_sha256)
    audited = audit(tmp_path / "run")
    assert "audit them with that release" in audited.not_checked
    assert audited.failure
    assert audited.derived_events > 0
    other_audit = subprocess.run(
        [sys.executable, "-m", "quorum.cli", "audit", str(tmp_path / "run")],
        cwd=session.root,
        capture_output=True,
        text=True,
        check=False,
    )
    assert other_audit.returncode == 0, other_audit.stderr
    assert f"journal records 1 to {changed.seq:,} were processed by" in other_audit.stdout
