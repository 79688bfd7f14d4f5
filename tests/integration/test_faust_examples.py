"""Quorum's Faust agents, and the examples of users' own, run as ordinary Faust workers."""

import json
import subprocess
import sys
import time
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic

from quorum.books.files import load_book
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import NewsVetted
from quorum.schemas.events.execution import OrderRequested
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.operations import RecordRefused
from quorum.schemas.topics import DEAD_LETTERS, ORDERS, TOPIC_OF
from quorum.streams.transports.kafka.reading import read_events
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.integration.session import ROOT, Session, sample_events, write_live_book
from tests.support.patience import PATIENCE_S
from tests.support.serializers import framed

BTC = "BTC/USD@testvenue"
BOOK = f"""
name: mine
currency: USD
instruments: [{{id: {BTC}}}]
analysts: {{models: []}}
strategy: {{rule: external, mode: advisory}}
"""
AVRO = b"\0\0\0\0\7\x06BTC"


def rising_bar() -> BarClosed:
    now = time.time_ns()
    end = now - now % NS_PER_S
    return BarClosed(
        id=f"bar/{end}", key=BTC, occurred_at=end, observed_at=now, interval_ns=NS_PER_S,
        open=100.0, high=100.1, low=100.0, close=100.1, volume=1e6,
    )  # fmt: skip


def test_the_example_agents_feed_a_book_from_framed_bars(kafka: Kafka, tmp_path: Path) -> None:
    admin = AdminClient(kafka.client())
    headlines = kafka.name("headlines")
    n = partition_of("mine")
    admin.create_topics([NewTopic(headlines, 1)])[headlines].result()
    (book := tmp_path / "mine.yaml").write_text(BOOK)
    with closing(Session(kafka, tmp_path)) as session, ExitStack() as stack:
        stack.callback(admin.delete_topics, [headlines])
        for name in ("faust_news", "faust_targets"):
            command = [sys.executable, str(ROOT / f"examples/{name}.py"), "worker", "--without-web"]
            log = stack.enter_context((tmp_path / f"{name}.log").open("wb"))
            agent = subprocess.Popen(command, cwd=tmp_path, env=session.environment(), stdout=log, stderr=log)
            stack.callback(stack.enter_context(agent).kill)
        session.books = [book]
        session.start("live", "--processes", "1")
        session.wait_for_clocks(load_book(book))
        headline = {"url": "u", "publisher": "wire", "title": "Bitcoin fees fall", "published_ns": time.time_ns()}
        session.send("headlines", json.dumps(headline).encode())

        def has_ordered() -> bool:
            session.send("bars", AVRO, framed(BTC))  # it must stop neither the book nor the agent
            session.send("bars", framed(rising_bar()), framed(BTC))
            time.sleep(1)  # the length of a bar
            return any(each.side == "buy" for each in read_events(kafka, ORDERS, n, OrderRequested))

        session.wait_for("an order", has_ordered)
        session.wait_for("the headline", lambda: any(read_events(kafka, TOPIC_OF[NewsVetted], n, NewsVetted)))
    stop, entry, *_ = read_events(kafka, ORDERS, n, OrderRequested)
    assert (entry.instrument, entry.side, stop.role, stop.protects) == (BTC, "buy", "stop", entry.id)
    assert [each.source for each in read_events(kafka, TOPIC_OF[NewsVetted], n, NewsVetted)] == ["wire"]
    letters = read_events(kafka, DEAD_LETTERS, 0, RecordRefused)
    assert {(each.payload, "Avro or Protobuf" in each.reason) for each in letters} == {(AVRO, True)}


def test_the_command_faust_runs_quorums_own_agents(kafka: Kafka, tmp_path: Path) -> None:
    book = write_live_book(tmp_path / "alpha.yaml", "alpha")
    command = [sys.executable, "-m", "faust", "-A", "quorum.streams.app", "worker", "--without-web"]
    with closing(Session(kafka, tmp_path)) as session, (tmp_path / "faust.log").open("wb") as log:
        session.books = [tmp_path / "alpha.yaml"]
        session.start("ops", "worker", "sequencer")
        with subprocess.Popen(command, cwd=tmp_path, env=session.environment(), stdout=log, stderr=log) as worker:
            try:
                session.wait_for_clocks(book)
                session.wait_until_processed(book)
                session.send_events(sample_events(book, 200), pause_s=0.01)
                orders = partial(read_events, kafka, ORDERS, partition_of(book.name), OrderRequested)
                session.wait_for("an order", lambda: any(orders()))
                worker.terminate()
                assert worker.wait(PATIENCE_S) == 0
            finally:
                worker.kill()
