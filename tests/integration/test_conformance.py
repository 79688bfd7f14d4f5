"""The conformance kit on a real broker: our executor and the examples honor the contract, even when killed."""

import json
import shlex
import subprocess
import sys
from collections import Counter
from decimal import Decimal
from pathlib import Path
from select import select

import pytest
from msgspec.structs import force_setattr

from quorum.books.files import load_book
from quorum.schemas.book.parse import parse_book
from quorum.schemas.codec import decode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import OrderFilled, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.streams.transports.kafka.reading import read_partition
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from quorum.testkit.conformance.player import ConformanceSettings
from quorum.testkit.conformance.requirements import judge
from quorum.testkit.conformance.script import play
from quorum.testkit.conformance.stage import KafkaStage
from tests.support.integration.executors import environment_of, node_example
from tests.support.integration.session import ROOT, write_live_book
from tests.support.integration.venues import as_desk
from tests.support.patience import PATIENCE_S
from tests.support.streams.accounts import REAL_BOOK

QUORUM = [sys.executable, "-c", "from quorum.cli.main import run; run()"]
FILLS_WHOLE = {"rest"}
"""Requirements that an executor cannot show if it fills every entry at once."""


def not_shown(kafka: Kafka, book: Path, run: list[str]) -> set[str]:
    """Run the script against an executor, assert that it breaks no requirement, and return those not shown."""
    completed = subprocess.run(
        [*QUORUM, "venue", "conformance", str(book), "--json", "--run", shlex.join(run)],
        cwd=ROOT,
        env=environment_of(kafka),
        capture_output=True,
        text=True,
        check=False,
    )
    assert completed.returncode in (0, 1), completed.stderr
    report = json.loads(completed.stdout)
    broken = [finding for finding in report if finding["result"] == "broken"]
    assert not broken, f"{broken}\n{completed.stderr[-3000:]}"
    assert completed.returncode == 0
    return {finding["requirement"] for finding in report if finding["result"] != "kept"}


@pytest.fixture
def book(tmp_path: Path) -> Path:
    write_live_book(tmp_path / "kit.yaml", "kit")
    return tmp_path / "kit.yaml"


@pytest.mark.nightly
def test_the_paper_executor_honors_the_contract(kafka: Kafka, book: Path) -> None:
    assert not_shown(kafka, book, [*QUORUM, "ops", "worker", "executor"]) == set()
    answers = [
        decode(message.value() or b"") for message in read_partition(kafka, "paper-fills", partition_of("kit"), 0)
    ]
    parts = Counter(reply.order for reply in answers if isinstance(reply, OrderFilled))
    assert max(parts.values()) > 1, "the play shows partial fills"


def test_the_python_example_honors_the_contract(kafka: Kafka, book: Path) -> None:
    assert not_shown(kafka, book, [sys.executable, "examples/execute_orders.py", "kit"]) == FILLS_WHOLE


@pytest.mark.nightly
def test_the_node_example_honors_the_contract(kafka: Kafka, book: Path, tmp_path: Path) -> None:
    assert not_shown(kafka, book, ["node", str(node_example(tmp_path)), "kit"]) == FILLS_WHOLE


@pytest.mark.nightly
@pytest.mark.parametrize("language", ["python", "node"])
def test_the_examples_refuse_a_book_with_a_real_account(kafka: Kafka, tmp_path: Path, language: str) -> None:
    run = (
        ["node", str(node_example(tmp_path))] if language == "node" else [sys.executable, "examples/execute_orders.py"]
    )
    for kind in (BookChanged, OrderRequested):
        as_desk(kafka, parse_book(REAL_BOOK), kind)
    environment = environment_of(kafka)
    ended = subprocess.run(
        [*run, "real"], cwd=ROOT, env=environment, capture_output=True, timeout=PATIENCE_S, check=False
    )
    assert (ended.returncode, b"real has a real account" in ended.stderr) == (1, True), ended.stderr
    assert not list(read_partition(kafka, "paper-fills", partition_of("real"), 0))


@pytest.mark.nightly
def test_catches_an_executor_that_forgets_orders_over_a_restart(kafka: Kafka, book: Path) -> None:
    forgetful = """
from examples import execute_orders as example

def read_history(self, topic, handle):
    offsets = remembered(self, topic, handle if topic == "books" else lambda event: None)
    if topic == "orders":
        print("ready", flush=True)
    return offsets

remembered, example.Executor.read_history = example.Executor.read_history, read_history
example.Executor("kit").run()
"""
    environment = environment_of(kafka)
    settings = ConformanceSettings(price=Decimal(100), burst=2)
    running: list[subprocess.Popen[bytes]] = []

    def start(*arguments: str) -> subprocess.Popen[bytes]:
        running.append(
            subprocess.Popen([sys.executable, *arguments], cwd=ROOT, env=environment, stdout=subprocess.PIPE)
        )
        return running[-1]

    def restart() -> None:
        """Replace the example by a forgetful one, and wait until that has skipped the orders so far."""
        running[-1].kill()
        running[-1].communicate()
        output = start("-c", forgetful).stdout
        assert output is not None
        assert select([output], [], [], PATIENCE_S)[0]
        assert output.readline() == b"ready\n"
        force_setattr(settings, "wait_s", 1.0)  # the forgotten orders get no answer, however long the kit waits
        force_setattr(settings, "start_s", 8.0)

    try:
        start("examples/execute_orders.py", "kit")
        found = judge(play(KafkaStage(kafka, load_book(book)), settings, restart))
    finally:
        running[-1].kill()
        running[-1].communicate()
    broken = {finding.requirement: finding.breaches for finding in found if finding.breaches}
    assert "restart" in broken
    assert broken["restart"][0].text == "was forgotten during the restart: it is still accepted"


@pytest.mark.nightly
def test_float_prices_end_the_conformance_run_at_the_first_fill(kafka: Kafka, book: Path) -> None:
    floats = """
import json
from examples import execute_orders as example

def dumps(event):
    return json.dumps(event | {"price": float(event["price"])} if "price" in event else event)

example.json = type("json", (), {"dumps": staticmethod(dumps), "loads": staticmethod(json.loads)})
example.Executor("kit").run()
"""
    environment = environment_of(kafka)
    with subprocess.Popen([sys.executable, "-c", floats], cwd=ROOT, env=environment) as executor:
        try:
            seen = play(KafkaStage(kafka, load_book(book)), ConformanceSettings(price=Decimal(100)), lambda: None)
        finally:
            executor.kill()
    assert seen.unreadable[0].text.startswith("OrderFilled.price")
    assert {order.scenario for order in seen.orders} == {"market"}
    assert {finding.requirement for finding in judge(seen) if finding.result == "broken"} == {"readable"}


@pytest.mark.nightly
def test_a_silent_executor_ends_the_conformance_run_early(kafka: Kafka, book: Path) -> None:
    seen = play(KafkaStage(kafka, load_book(book)), ConformanceSettings(price=Decimal(100), start_s=0.5))
    assert len(seen.sent) == 1
    assert {finding.requirement for finding in judge(seen) if finding.result == "broken"} == {
        "answer",
        "trade",
    }


def test_refuses_to_run_on_used_or_live_topics(kafka: Kafka, book: Path) -> None:
    settings = ConformanceSettings(price=Decimal(100), start_s=0.1)
    play(KafkaStage(kafka, load_book(book)), settings)
    with pytest.raises(KafkaError, match="already contains records; choose another QUORUM_KAFKA_NAMESPACE"):
        play(KafkaStage(kafka, load_book(book)), settings)
    with pytest.raises(KafkaError, match="never sent to live topics"):
        play(KafkaStage(Kafka(bootstrap=kafka.bootstrap), load_book(book)), settings)
