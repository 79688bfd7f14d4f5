"""A user's rule on Kafka: the same log as in a replay, and a change of its file on a machine that trusts nothing."""

import shutil
import threading
from pathlib import Path

import pytest

from quorum.archive.reader.archive import open_archive
from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.book import Book, book_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import BookChangeRequested
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import restore_runner
from quorum.streams.ops.commands import positions_of
from quorum.streams.ops.export import export
from quorum.streams.rehearsal.run import rehearse
from quorum.streams.transports.kafka.settings import Kafka
from quorum.user_code.trust import is_trusted, trust_folder
from tests.support.cli.commands import quorum
from tests.support.integration.session import ARCHIVE, Session, sample_events, settings_of

pytestmark = pytest.mark.nightly

BOOK = """
name: alpha
instruments: [{id: BTC/USD@synthetic}]
strategy: {rule: mine.py}
risk: {order_pct: 10.0, max_position_pct: 25.0, max_exposure_pct: 100.0}
venue: {max_volume_pct: null}
"""
RULE = """
from quorum import FLAT, LONG, Want, rule
from quorum.indicators import rsi

@rule
def wanted(bar, last, strength=rsi(3)):
    return {}
"""


def write_book(folder: Path, answer: str) -> Book:
    (folder / "mine.py").write_text(RULE.format(answer), encoding="utf-8")
    (folder / "alpha.yaml").write_text(BOOK, encoding="utf-8")
    return load_book(folder / "alpha.yaml")


def test_a_rule_with_limit_entries_writes_the_same_log_on_kafka(broker: Kafka, tmp_path: Path) -> None:
    book = write_book(tmp_path, "Want(LONG, limit=bar.low, stop=bar.low * 0.998) if strength < 50 else FLAT")
    end_ns = open_archive(ARCHIVE, book).span[0] + 45 * NS_PER_MIN
    settings = BacktestOptions(archive=ARCHIVE, out=tmp_path / "local", end_ns=end_ns, report=False)
    local = RunningReplay(book, settings).run(lambda _: None)
    staged = BacktestOptions(archive=ARCHIVE, out=tmp_path / "kafka", end_ns=end_ns)
    assert rehearse(broker, book, staged, lambda _: None, threading.Event()).log_sha256 == local.log_sha256
    run = RunDir(staged.out)
    limits = {order.id for order in run.events("orders", OrderRequested) if order.order_type == "limit"}
    assert limits & {fill.order for fill in run.events("journal", OrderFilled)}
    assert not trust_folder().exists(), "a rehearsal allows nothing in live trading"


def test_a_restart_with_a_changed_file_needs_no_trust_in_the_old_one_and_loses_nothing(
    kafka: Kafka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in settings_of(kafka).items():
        monkeypatch.setenv(name, value)
    old = write_book(tmp_path, "LONG")
    session = Session(kafka, tmp_path)
    session.books = [tmp_path / "alpha.yaml"]
    events = sample_events(old, 2_000)

    def holds_after_a_bar() -> bool:
        session.send_events(events, limit=1)
        return bool(positions_of(KafkaLog(kafka), "alpha"))

    try:
        first = session.start("live", "--worker", "a")
        session.wait_for_clocks(old)
        session.wait_for("the old rule buys", holds_after_a_bar)
        session.stop(first)
        shutil.rmtree(trust_folder())
        new = write_book(tmp_path, "FLAT")
        session.start("live", "--worker", "a")
        session.wait_for("the new rule sells", lambda: not holds_after_a_bar())
        fetched = Path(quorum("books", "show", "alpha", "--code", tmp_path).out.split()[0])
        assert not is_trusted(old.code[0])
        seq = restore_runner(KafkaLog(kafka), "alpha").seq
        session.wait_for("the desk reports its progress", lambda: session.processed_seq(new) >= seq)
        export(KafkaLog(kafka), "alpha", tmp_path / "run")
    finally:
        session.close()
    printed = "".join(path.read_text(encoding="utf-8") for path in tmp_path.glob("*.log"))
    assert f"strategy.rule: {old.code[0]} -> {new.code[0]}" in printed
    assert [text for text in ("def wanted", "events differ", "snapshot skipped") if text in printed] == []
    changes = RunDir(tmp_path / "run").events("journal", BookChangeRequested)
    assert [book_of(change.settings) for change in changes] == [old, new]
    with pytest.raises(BookError, match="--code"):
        audit(tmp_path / "run", code=[tmp_path / "mine.py"])
    assert audit(tmp_path / "run", code=[fetched, tmp_path / "mine.py"]).derived_events
    quorum("books", "show", "alpha", "--code", tmp_path)
    (tmp_path / "moved.yaml").write_text(quorum("books", "show", "alpha").out, encoding="utf-8")
    assert load_book(tmp_path / "moved.yaml") == new
