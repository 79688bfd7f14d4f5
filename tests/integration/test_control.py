"""`quorum control` against a real broker and sequencer: the output matches what happened to each command."""

import json
import re
import time
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from quorum.schemas.base import NS_PER_S, Event, derived_event
from quorum.schemas.events.control import (
    BookPaused,
    KillSwitchPulled,
    RulesChanged,
    TextAccepted,
    TextRejected,
    TradeDeclined,
)
from quorum.schemas.events.decisions import ConfirmationRequested, NewsFlagged
from quorum.schemas.events.execution import OrderFilled, Side
from quorum.schemas.topics import ORDERS
from quorum.streams.hosting.book_conflicts import remember_kafka
from quorum.streams.kafka_log import KafkaLog
from quorum.streams.ops.changes import request_changes
from quorum.streams.ops.commands import positions_of
from quorum.streams.transports.kafka.publisher import KafkaPublisher
from quorum.streams.transports.kafka.settings import Kafka, partition_of
from tests.support.agents.builders import BTC, bar, make_book
from tests.support.cli.commands import CommandResult, quorum, refusal
from tests.support.integration.control import entries
from tests.support.integration.readings import only_order
from tests.support.integration.threads import BOOK, PARTITION, deciding, patiently, sequencing
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.schemas.samples import full
from tests.support.streams.transports.embedded.rig import running


@pytest.fixture(autouse=True)
def _environment(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", kafka.bootstrap)
    monkeypatch.setenv("QUORUM_KAFKA_NAMESPACE", kafka.namespace)
    monkeypatch.setattr("quorum.cli.log_search.HURRIED_S", PATIENCE_S)
    monkeypatch.setattr("quorum.cli.log_search.PATIENT_S", PATIENCE_S)


def entry(kafka: Kafka, seq: int) -> object:
    """Return an entry of the book's journal."""
    return next(event for event in entries(kafka, Event) if event.seq == seq)


def reported_seq(ended: CommandResult) -> int:
    # A sequencer in the same process may log here that it waits for a broker that has just started.
    errors = [line for line in ended.err.splitlines() if "librdkafka: GETPID" not in line]
    assert (ended.code, errors) == (0, []), ended
    return int(ended.out.partition("journal record ")[2].partition(")")[0].replace(",", ""))


def ask(kafka: Kafka, name: str, expires_in_s: float = 600.0) -> None:
    """Publish a confirmation request of the book."""
    confirmation = msgspec.structs.replace(
        full(ConfirmationRequested),
        id=name,
        key=BOOK.name,
        book=BOOK.name,
        proposal=f"proposal-{name}",
        quantity=Decimal(3),
        expires_at=time.time_ns() + round(expires_in_s * NS_PER_S),
    )
    publisher = KafkaPublisher(kafka)
    publisher.send(confirmation)
    publisher.confirm()


def test_a_command_reports_its_own_journal_entry(kafka: Kafka) -> None:
    with sequencing(kafka), deciding(kafka):
        paused = patiently("control", "pause", "btc", "--reason", "lunch", "--operator", "ann")
        killed = patiently("control", "kill", "btc", "--yes")
    event = entry(kafka, reported_seq(paused))
    assert isinstance(event, BookPaused)
    assert (event.book, event.operator, event.reason) == ("btc", "ann", "lunch")
    assert isinstance(entry(kafka, reported_seq(killed)), KillSwitchPulled)
    assert reported_seq(killed) > reported_seq(paused)


def test_a_command_passes_a_stale_log_and_asks_if_that_book_runs_too(kafka: Kafka) -> None:
    with running(BOOK) as stale:
        pass
    with sequencing(kafka), deciding(kafka):
        assert isinstance(
            entry(kafka, reported_seq(patiently("control", "pause", "btc", "--log", "kafka"))), BookPaused
        )
        assert isinstance(entry(kafka, reported_seq(patiently("control", "kill", "btc", "--yes"))), KillSwitchPulled)
        with stale.log.store.owned():
            assert f"--log {stale.log.address} or --log kafka" in refusal("control", "resume", "btc")
    assert not stale.events(KillSwitchPulled)


def test_a_book_is_found_on_the_cluster_where_it_was_started(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUORUM_KAFKA_BOOTSTRAP")
    monkeypatch.delenv("QUORUM_KAFKA_NAMESPACE")
    remember_kafka(KafkaLog(kafka), [BOOK])
    with sequencing(kafka), deciding(kafka):
        assert isinstance(entry(kafka, reported_seq(patiently("control", "kill", "btc", "--yes"))), KillSwitchPulled)


def test_a_manual_trade_is_requested_and_withdrawn(kafka: Kafka, monkeypatch: pytest.MonkeyPatch) -> None:
    # However slow the machine is, nothing counts as old.
    monkeypatch.setattr("quorum.streams.workers.sequencer.numbering.BEHIND_NS", 3600 * NS_PER_S)
    monkeypatch.setattr("quorum.agents.policy.authority.MAX_DELAY_S", 3600)
    book = make_book(name="btc", risk={"manual_trades": True, "max_price_age_s": 3600})
    with sequencing(kafka, book), deciding(kafka, book):
        publisher = KafkaPublisher(kafka)
        now = time.time_ns()
        publisher.send(msgspec.structs.replace(bar(1, 100.0), occurred_at=now, observed_at=now))
        publisher.confirm()
        wait_for(lambda: "already flat" in patiently("control", "trade", "btc", BTC, "flat").err)
        opened = patiently("control", "trade", "btc", BTC, "long", "--stop", "90", "--max-quantity", "0.1")
        assert "risk approved an order to buy 0.1 to open" in opened.out
        request = opened.out.partition("(request ")[2].partition(")")[0]
        assert [patiently("control", "decline", "btc", request).code for _ in range(2)] == [0, 2]


def fill(kafka: Kafka, order: str, side: Side) -> None:
    """Report that the book has traded half a coin."""
    terms: dict[str, Any] = {"quantity": Decimal("0.5"), "price": Decimal(100), "fee": Decimal(0)}
    terms |= {"key": BTC, "order": order, "side": side, "leaves_quantity": Decimal(0)}
    KafkaPublisher(kafka).publish(
        [derived_event(OrderFilled, order, "venue", 0, book="btc", at=time.time_ns(), **terms)]
    )


def commanded() -> object:
    """Return the operator's command that `status` shows."""
    return json.loads(quorum("status", "--json").out)["books"][0]["command"]


def unfinished(code: int, *command: str) -> str:
    """Retry a command with longer waits until it exits with `code`, and return its message.

    On a busy machine, a short wait may end before the command is journaled or processed.
    """
    for wait_s in (2, 8, 32, 128):
        ended = quorum("control", *command, "--wait", str(wait_s))
        if ended.code == code:
            assert ended.out == ""
            return ended.err
    raise AssertionError(f"{command} ended with {ended.code}: {ended.err}")


def test_the_kill_switch_completes_once_all_positions_are_closed(kafka: Kafka) -> None:
    with sequencing(kafka):
        journaled = unfinished(5, "kill", "btc", "--yes")
        assert re.search(r"but its desk is at record 0 after \d+ s\. POSITIONS MAY STILL BE OPEN", journaled)
        assert commanded() == ""
        with deciding(kafka):
            reported_seq(patiently("control", "pause", "btc"))  # the desk is running
            fill(kafka, "unknown", "buy")
            wait_for(lambda: bool(positions_of(KafkaLog(kafka), "btc")))
            killed = unfinished(6, "kill", "btc", "--yes")
            assert re.search(rf"but still open after \d+ s: 0\.5 {BTC}", killed)
            assert commanded() == "closing"
            fill(kafka, only_order(KafkaLog(kafka).events(ORDERS, "btc")).id, "sell")
            reported_seq(patiently("control", "kill", "btc", "--yes"))
            assert commanded() == "killed"


@pytest.mark.nightly
def test_identical_commands_are_journaled_separately(kafka: Kafka) -> None:
    with sequencing(kafka), deciding(kafka):
        assert reported_seq(patiently("control", "resume", "btc")) < reported_seq(patiently("control", "resume", "btc"))


def test_a_command_waits_for_a_missing_sequencer_and_says_so(kafka: Kafka) -> None:
    with sequencing(kafka):
        pass
    waits = quorum("control", "pause", "btc", "--wait", "0.5", "--operator", "ann")
    assert (waits.code, waits.out) == (7, "")
    assert "was not in the journal after 0.5 s" in waits.err
    with sequencing(kafka), deciding(kafka):
        later = reported_seq(patiently("control", "resume", "btc"))
    assert any(
        isinstance(event := entry(kafka, seq), BookPaused) and event.operator == "ann" for seq in range(1, later)
    )


def test_rejects_a_command_for_an_unknown_book(kafka: Kafka) -> None:
    nobody = next(name for n in range(100) if partition_of(name := f"btd{n}") == PARTITION)
    with sequencing(kafka):
        ended = patiently("control", "kill", nobody, "--yes")
    assert (ended.code, ended.out) == (2, "")
    assert ended.err.startswith(f"quorum: The kill for {nobody} was refused: ")
    assert f"there is no book {nobody}" in ended.err
    letters = quorum("ops", "letters")
    assert f"there is no book {nobody}" in letters.out
    position = letters.out.split()[2]
    shown = quorum("ops", "letters", position)
    assert shown.code == 0
    assert '"type":"KillSwitchPulled"' in shown.out


def test_pending_trades_are_listed_and_answered_by_id_prefix(kafka: Kafka) -> None:
    for name, expires_in_s in (("aa1", 600.0), ("bb2", 600.0), ("cc3", -1.0)):
        ask(kafka, name, expires_in_s)
    listed = quorum("control", "pending", "btc")
    assert (listed.code, listed.err) == (0, "")
    assert [line.split()[1] for line in listed.out.splitlines()] == ["aa1", "bb2"]
    with sequencing(kafka), deciding(kafka):
        confirmed = patiently("control", "approve", "btc", "aa")
        assert "bb2 is not open" in patiently("control", "decline", "btc", "bb2", "--reason", "too large").err
    assert confirmed.code == 2
    assert "confirmation aa1 has no effect" in confirmed.err, "this desk has not asked for it"
    [declined] = entries(kafka, TradeDeclined)
    assert (declined.confirmation, declined.reason) == ("bb2", "too large")
    assert len(quorum("control", "pending", "btc").out.splitlines()) == 2, "a refused answer hides no trade"
    assert quorum("control", "pending", "eth").code == 2


def flag(kafka: Kafka, text: str, expires_in_s: float) -> None:
    """Publish a text that the book has flagged for review."""
    flagged = msgspec.structs.replace(
        full(NewsFlagged),
        id=f"flagged-{text}",
        book=BOOK.name,
        cause=text,
        expires_at=time.time_ns() + round(expires_in_s * NS_PER_S),
    )
    publisher = KafkaPublisher(kafka)
    publisher.send(flagged)
    publisher.confirm()


def test_flagged_texts_are_listed_and_reviewed_by_id_prefix(kafka: Kafka) -> None:
    for name, expires_in_s in (("tweet-1", 600.0), ("tweet-22", 600.0), ("news-3", -1.0)):
        flag(kafka, name, expires_in_s)
    listed = quorum("control", "pending", "btc")
    assert (listed.code, listed.err) == (0, "")
    assert [line.split()[1] for line in listed.out.splitlines()] == ["tweet-1", "tweet-22"]
    assert "2 IDs of btc begin with 'tweet'" in quorum("control", "approve", "btc", "tweet").err
    with sequencing(kafka), deciding(kafka):
        # This desk has not flagged them.
        assert "does not wait" in patiently("control", "approve", "btc", "tweet-1", "--operator", "ann").err
        assert "does not wait" in patiently("control", "decline", "btc", "tweet-2", "--reason", "a hoax").err
    [accepted] = entries(kafka, TextAccepted)
    [rejected] = entries(kafka, TextRejected)
    assert (accepted.operator, accepted.text) == ("ann", "tweet-1")
    assert (rejected.text, rejected.reason) == ("tweet-22", "a hoax")
    assert "tweet" not in quorum("control", "pending", "btc").out
    assert "has the ID 'news-3'" in quorum("control", "approve", "btc", "news-3").err


@pytest.mark.parametrize("name", ["cc3", "aa1"])
def test_rejects_confirming_an_expired_or_unknown_trade(kafka: Kafka, name: str) -> None:
    ask(kafka, "cc3", -1.0)
    ended = quorum("control", "approve", "btc", name)
    assert (ended.code, ended.out) == (2, "")
    assert f"has the ID {name!r}" in ended.err


@pytest.mark.nightly
def test_reports_that_there_are_no_dead_letters(kafka: Kafka) -> None:
    assert quorum("ops", "letters").out == "no dead letters\n"
    assert "no dead letter at news/0/1" in quorum("ops", "letters", "news/0/1").err


@pytest.mark.nightly
def test_limits_change_with_who_and_why_and_why_not_reads_the_live_book(kafka: Kafka) -> None:
    with sequencing(kafka), deciding(kafka):
        request_changes(KafkaLog(kafka), [BOOK], "test")  # `quorum why` reads the settings from the log
        lowered = patiently("control", "limits", "btc", "order_pct=1", "--reason", "thin", "--operator", "ann")
        assert "at most" in patiently("control", "limits", "btc", "order_pct=999", "--reason", "greed").err
        patiently("control", "pause", "btc", "--reason", "lunch", "--operator", "ann")
        assert "paused by ann: lunch" in quorum("why", "btc").out
        assert "live books: btc" in quorum("why", "eth").err
    event = entry(kafka, reported_seq(lowered))
    assert isinstance(event, RulesChanged)
    assert (event.operator, event.reason, event.changes) == ("ann", "thin", {"order_pct": 1.0})
