"""The same archive through Kafka and through the local engine produces the same log, byte for byte."""

import threading
from pathlib import Path

import pytest

from quorum.archive.reader.archive import open_archive
from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.schemas.base import NS_PER_MIN
from quorum.streams.rehearsal.run import rehearse
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.replay.costs import at_five

pytestmark = pytest.mark.nightly

ROOT = Path(__file__).parents[2]
SPANS = {
    ROOT / "tests/golden/session/book.yaml": (ROOT / "tests/golden/session/archive", None),
    ROOT / "examples/pair.yaml": (ROOT / "examples/archive", 6 * 60),
}


@pytest.mark.parametrize("path", SPANS, ids=lambda path: path.parent.name)
def test_a_rehearsal_writes_the_same_log_as_a_local_replay(broker: Kafka, tmp_path: Path, path: Path) -> None:
    check_rehearsal(broker, tmp_path, path, *SPANS[path])


def test_a_rehearsal_pays_no_night_after_its_last_price_either(broker: Kafka, tmp_path: Path) -> None:
    at_five(tmp_path, "SHORT", venue={"borrow_pct": 3.65}, mark_every_min=43_200)
    check_rehearsal(broker, tmp_path, tmp_path / "book.yaml", tmp_path / "archive", None)


def check_rehearsal(broker: Kafka, tmp_path: Path, path: Path, archive: Path, minutes: int | None) -> None:
    book = load_book(path)
    first = open_archive(archive, book, None, None).span[0]
    end_ns = None if minutes is None else first + minutes * NS_PER_MIN
    settings = BacktestOptions(archive=archive, out=tmp_path / "local", end_ns=end_ns, report=False)
    local = RunningReplay(book, settings).run(lambda _: None)
    staged = BacktestOptions(archive=archive, out=tmp_path / "kafka", end_ns=end_ns)
    done = rehearse(broker, book, staged, lambda _: None, threading.Event())
    for line in sorted((tmp_path / "local" / "log").iterdir()):
        assert (tmp_path / "kafka" / "log" / line.name).read_bytes() == line.read_bytes(), line.name
    assert done.log_sha256 == local.log_sha256
    assert audit(tmp_path / "kafka", code=list(tmp_path.glob("*.py"))).derived_events > 0
