"""Live equals replay: an audit rebuilds a live session's decisions from its journal, byte for byte."""

import random
import time
from pathlib import Path

import yaml
from msgspec.structs import replace

from quorum.books.files import load_book, trust_books
from quorum.replay.audit.run import audit
from quorum.reports.explain.verdict import why_verdict
from quorum.schemas.base import market_id
from quorum.schemas.events.control import BookPaused, BookResumed
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import VerdictGiven
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.export import export
from quorum.streams.transports.kafka.settings import Kafka
from tests.support.connectors.models.own import BUY
from tests.support.integration.feeding import published
from tests.support.integration.session import Session, sample_events, write_live_book, wrongly_answered

ROLES = ("sequencer", "desk", "strategy", "gateway", "executor")


def command(kind: type[BookPaused | BookResumed], book: str) -> BookPaused | BookResumed:
    now = time.time_ns()
    name = market_id(book, kind.__name__, now)
    return kind(id=name, key=book, book=book, occurred_at=now, observed_at=now, operator="test")


def test_a_live_session_with_killed_workers_replays_identically(kafka: Kafka, tmp_path: Path) -> None:
    victims = random.Random(1).sample(ROLES, len(ROLES))
    book = write_live_book(tmp_path / "alpha.yaml", "alpha", deadline_s=600)
    first_is_down = replace(
        kafka, bootstrap=f"127.0.0.1:1, {kafka.bootstrap}", replicas=1
    )  # any living address must do
    session = Session(first_is_down, tmp_path)
    session.books = [tmp_path / "alpha.yaml"]
    try:
        workers = {role: session.start("ops", "worker", role, "--worker", role) for role in ROLES}
        events = sample_events(book, 5_000)
        session.wait_for_clocks(book)
        sent = session.send_until_traded(book, events)

        # The market goes on while workers are down. How much of it is traded depends on how soon they are back.
        for n, role in enumerate([*victims, victims[0]]):
            if n == 1:
                session.send_events([command(BookPaused, "alpha")])
            if n == 2:
                session.send_events([command(BookResumed, "alpha")])
            session.kill(workers[role])
            workers[role] = session.start("ops", "worker", role, "--worker", role)
            sent += session.send_events(events, pause_s=0.03, limit=150)

        # The book must trade again, with the workers that replaced the killed ones.
        session.wait_for_clocks(book)
        sent += session.send_until_traded(book, events)
        session.wait_for("a voter has answered", lambda: bool(published(kafka, "verdicts")))
        session.wait_until_settled(book)
        done = export(KafkaLog(kafka), book.name, tmp_path / "run")
    finally:
        session.close()
    audited = audit(tmp_path / "run")
    assert audited.journal_entries == done.journal_entries
    types = session.count_types(tmp_path / "run")
    journaled = sum(types[kind] for kind in ("BarClosed", "TweetPosted", "NewsPublished"))
    assert journaled == sent, "no input is lost, none doubled"
    assert types["OrderRequested"] > 5
    assert wrongly_answered(tmp_path / "run") == []
    assert types["VerdictGiven"] > 0
    assert types["BookPaused"] == types["BookResumed"] == 1


def test_an_agents_tools_read_the_journal_and_its_steps_are_logged(kafka: Kafka, tmp_path: Path) -> None:
    file = tmp_path / "alpha.yaml"
    session = Session(kafka, tmp_path)
    log = KafkaLog(kafka)
    book = write_live_book(file, "alpha")
    session.books = [file]
    (tmp_path / "agent.py").write_text(f"def vote(q):\n q.tools.candles(), q.tools.news()\n return {BUY}")
    analysts = {"models": ["m"], "every_min": 1440, "deadline_s": 600}
    own = {"models": {"m": {"kind": "agent", "code": "agent.py"}}, "analysts": analysts, "consensus": {"agree": 1}}
    file.write_text(yaml.safe_dump(yaml.safe_load(file.read_text()) | own))
    trust_books([load_book(file)])
    try:
        for role in ROLES[:-1]:
            session.start("ops", "worker", role, "--worker", role)
        session.wait_for_clocks(book)
        session.send_events(each for each in sample_events(book, 5) if isinstance(each, BarClosed))
        session.wait_for("the bars", lambda: sum(type(x) is BarClosed for xs in log.journal("alpha") for x in xs) == 5)
        session.send_events([NewsPublished(id="n", key="BTC", occurred_at=0, observed_at=0, source="s", title="Oslo")])
        session.wait_for("the agent has answered", lambda: bool(published(kafka, "verdicts")))
        verdict = next(log.events("verdicts", "alpha"))
        assert isinstance(verdict, VerdictGiven), str(verdict)
        session.wait_for("its steps are logged", lambda: len(why_verdict(log, verdict.id, ()).tool_calls) == 2)
    finally:
        session.close()
    candles, news = why_verdict(log, verdict.id, ()).tool_calls
    assert (candles.result.count("close"), "Oslo" in news.result) == (5, True)
