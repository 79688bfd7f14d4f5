"""A desk whose Faust application stops fetching records is restarted, and its book loses nothing."""

from pathlib import Path

import pytest

from quorum.replay.audit.run import audit
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.integration.session import Session, sample_events, write_live_book

pytestmark = pytest.mark.nightly

STALLING = """
from pathlib import Path
from quorum.streams.hosting import desk_watch
from quorum.streams.transports.kafka.faust import fetching

consumers, usual_s = [], desk_watch.STALLED_S

class Stalling(fetching._FetchThread):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        desk_watch.STALLED_S = usual_s  # a slow start is not a stall

    # Once the file exists, the first consumer returns no more records.
    async def getmany(self, *arguments, **options):
        if self not in consumers:
            consumers.append(self)
        records = await super().getmany(*arguments, **options)
        if self is consumers[0] and Path({file!r}).exists():
            desk_watch.STALLED_S = 3.0
            return {{}}
        return records

fetching._FetchThread = Stalling
"""


def test_a_stalled_desk_is_restarted(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "book.yaml", "alpha")
    session = Session(kafka, tmp_path, STALLING.format(file=str(tmp_path / "stall")))
    session.books = [tmp_path / "book.yaml"]
    events = sample_events(book, 300)
    try:
        session.start("live")
        sent = session.send_events(events, limit=150)
        session.wait_for("the desk works", lambda: session.processed_seq(book) >= sent)
        (tmp_path / "stall").touch()
        sent += session.send_events(events)
        session.wait_until_settled(book)
        export(KafkaLog(kafka), book.name, tmp_path / "run")
    finally:
        session.close()
    assert "no progress on journal partition" in next(tmp_path.glob("live*.log")).read_text()
    audit(tmp_path / "run")
    types = session.count_types(tmp_path / "run")
    assert sum(types[kind] for kind in ("BarClosed", "TweetPosted", "NewsPublished")) == sent
