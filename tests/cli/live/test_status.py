"""`quorum status`: the table for people, the JSON document for programs, and configuration errors."""

import io
import json
from decimal import Decimal
from pathlib import Path
from unittest.mock import MagicMock

import msgspec
import pytest
from rich.console import Console

from quorum.cli.live.status_table import table_of
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.control import KillSwitchPulled
from quorum.schemas.events.decisions import BreakerTripped, ConfirmationRequested
from quorum.schemas.events.execution import OrderRejected, OrderRequested
from quorum.schemas.events.lifecycle import BookChanged
from quorum.schemas.events.operations import AlertRaised, ExecutorReported, ProcessingFailed
from quorum.schemas.events.placements import PlacementChanged, PlacementStarted
from quorum.streams.ops.commands import wait_for_effect
from quorum.streams.ops.overview import Overview
from quorum.streams.ops.status import status_json
from quorum.streams.transports.kafka.settings import partition_of
from tests.support.agents.builders import BTC, at
from tests.support.cli.commands import quorum
from tests.support.streams.overview import command, event, processed

HOSTILE = "[bold]buy[/bold]\x1b[2J\nall"
NOW = at(20)


def shown(overview: Overview, now: int = NOW, width: int = 80) -> str:
    out = io.StringIO()
    Console(file=out, width=width).print(table_of(overview, now))
    return out.getvalue()


def books(overview: Overview) -> list[dict[str, object]]:
    read: list[dict[str, object]] = json.loads(json.dumps(status_json(overview, NOW)))["books"]
    return read


def busy() -> Overview:
    overview = Overview()
    for each in (
        processed(19),
        event(EquityMarked, 19, equity=Decimal("101234.567")),
        event(PositionChanged, 18, instrument=BTC, quantity=Decimal("-0.25")),
        event(BreakerTripped, 17, key=BTC, rule="flash_move", until=at(30)),
        event(BreakerTripped, 17, rule="drawdown", until=0),
        event(OrderRequested, 18),
        event(ConfirmationRequested, 18, expires_at=at(25)),
        event(AlertRaised, 18, severity="warning", text=HOSTILE),
    ):
        overview.apply(each)
    overview.record_journal_ends({"b": 1019}, NOW)
    return overview


def test_both_forms_name_the_instruments_that_the_strategy_leaves_alone() -> None:
    overview = busy()
    overview.apply(msgspec.structs.replace(processed(19), manual=("A@x",), locked=("B@x",)))
    assert (books(overview)[0]["manual"], books(overview)[0]["locked"]) == (["A@x"], ["B@x"])
    by_hand, locked = (line for line in shown(overview, width=200).splitlines() if line.endswith(("A@x", "B@x")))
    assert ("by hand" in by_hand, "INSTRUMENT auto" in locked) == (True, True)


def test_the_table_shows_lag_equity_positions_and_breakers_in_80_columns() -> None:
    text = shown(busy())
    assert max(map(len, text.splitlines())) <= 80
    for part in (
        "b: the desk is 1m 0s and 1,000 records behind, or not running",
        "101,234.57",
        f"{BTC}     -0.25",
        f"takes no new risk: flash_move {BTC} until 01-01 00:30:00",
        "drawdown until an operator resumes",
        "trades waiting for approval: 1",
    ):
        assert part in text


@pytest.mark.parametrize(
    ("report", "roles"),
    [
        ({}, []),
        ({"halts": {"silent_strategy": "the strategy has not answered the last bar"}}, ["strategy"]),
        ({"unanswered_since": at(19)}, ["executor"]),
    ],
)
def test_json_names_a_strategy_or_an_executor_that_does_not_answer(report: dict[str, object], roles: list[str]) -> None:
    overview = Overview()
    overview.apply(msgspec.structs.replace(processed(20), **report))
    overview.record_journal_ends({"b": 20}, NOW)
    assert books(overview)[0]["late_roles"] == roles


def test_long_names_and_large_figures_are_not_truncated_in_80_columns() -> None:
    overview = Overview()
    name = "eth-and-sol-with-a-long-name"
    for each in (
        event(BookChanged, 1, settings="{}"),
        event(EquityMarked, 20, equity=Decimal("1234567.89"), realised_pnl=Decimal("-23456.78"), fees=Decimal(0)),
        event(PositionChanged, 18, instrument=BTC, quantity=Decimal("-1234.123456"), total_realised_pnl=Decimal(1)),
    ):
        overview.apply(msgspec.structs.replace(each, book=name, key=name))
    text = shown(overview)
    assert max(map(len, text.splitlines())) <= 80
    assert all(part in text for part in ("no worker", "1,234,567.89", "-23,", "-1234.123456", BTC))
    assert name in "".join(line.partition(" ")[0] for line in text.splitlines()[2:5])
    assert "…" not in text


def test_alert_text_is_printed_literally_with_control_characters_escaped() -> None:
    text = shown(busy(), width=200)
    assert "[bold]buy[/bold]\\x1b[2J\\nall" in text
    assert "\x1b" not in text


def test_a_stopped_book_shows_the_failed_agent_and_error() -> None:
    overview = busy()
    overview.apply(event(ProcessingFailed, 20, agent="risk", error="boom"))
    text = shown(overview, width=200)
    assert "b: stopped, agent risk failed at record 20: boom" in text


def test_unknown_values_are_null_instead_of_zero() -> None:
    overview = Overview()
    overview.record_journal_ends({"b": 5}, NOW)
    (book,) = books(overview)
    for field in ("seq", "lag", "entry_at", "age_s", "equity", "cash", "alert"):
        assert book[field] is None, field
    assert "flat" not in shown(overview)


def test_a_journal_ahead_of_the_local_clock_is_reported() -> None:
    text = shown(busy(), now=at(-40), width=200)
    assert "b is 59m 0s ahead of this machine's clock" in text


def test_an_unprocessed_command_is_listed_but_does_not_change_the_state() -> None:
    overview = busy()
    overview.apply(command(KillSwitchPulled, 19))
    text = shown(overview, width=200)
    assert books(overview)[0]["command"] == ""
    assert "b: its desk has not processed the KillSwitchPulled of 01-01 00:19:00" in text
    assert [each["type"] for each in books(overview)[0]["pending_commands"]] == ["KillSwitchPulled"]  # type: ignore[attr-defined]


def test_status_without_books_says_that_none_is_running() -> None:
    assert shown(Overview()).startswith("No book is running")


def test_a_partially_read_journal_is_marked() -> None:
    overview = busy()
    assert "only the newest records" not in shown(overview)
    overview.partly_read_partitions.add(partition_of("b"))
    assert "only the newest records" in shown(overview)
    assert books(overview)[0]["partial"] is True


@pytest.mark.parametrize(("gross", "is_known"), [("0.25", True), ("0.75", False), ("0", False)])
def test_positions_that_do_not_add_up_to_the_desks_are_unknown(gross: str, is_known: bool) -> None:
    overview = busy()
    overview.apply(msgspec.structs.replace(processed(20), gross_quantity=Decimal(gross)))
    overview.apply(event(BookChanged, 1, settings="{}"))
    assert books(overview)[0]["positions_known"] is is_known
    assert all((part in shown(overview, width=200)) != is_known for part in ("unknown", "#lost-topic"))
    overview.apply(event(PositionChanged, 21, instrument=BTC, quantity=Decimal(0)))  # ahead of its progress
    assert books(overview)[0]["positions_known"]


@pytest.mark.parametrize("held", [{}, {"ETH/USD@x": "0.25"}, {BTC: "0.25"}], ids=["flat", "another", "the other side"])
def test_the_desks_positions_overrule_those_of_a_time_that_the_journal_has_lost(held: dict[str, str]) -> None:
    overview = busy()
    positions = {name: Decimal(quantity) for name, quantity in held.items()}
    gross = sum(positions.values(), Decimal(0))
    overview.apply(msgspec.structs.replace(processed(20), gross_quantity=gross, positions=positions))
    (view,) = overview.sorted_views()
    view.has_settings = True
    assert (books(overview)[0]["positions"], view.knows_positions, view.projection_has_all_positions) == (
        held,
        True,
        False,
    )
    text = shown(overview, width=200)
    assert ("-0.25" in text, "#lost-topic" in text) == (False, True)


def test_a_booking_after_the_desks_report_changes_only_its_own_position() -> None:
    overview = busy()
    positions = {"ETH/USD@x": Decimal(2), "SOL/USD@x": Decimal(3)}
    overview.apply(msgspec.structs.replace(processed(20), gross_quantity=Decimal(5), positions=positions))
    overview.apply(event(PositionChanged, 21, instrument="SOL/USD@x", quantity=Decimal(0)))
    assert books(overview)[0]["positions"] == {"ETH/USD@x": "2"}


def test_a_kill_does_not_ask_to_close_what_only_portfolio_still_shows() -> None:
    overview = Overview()
    log = MagicMock()
    kill = command(KillSwitchPulled, 1)
    assert isinstance(kill, KillSwitchPulled)
    lost = event(PositionChanged, 15, instrument=BTC, quantity=Decimal(10))
    log.watcher().__enter__().overview = overview
    log.newest.return_value = [[lost]]
    for each in (kill, lost, msgspec.structs.replace(processed(20), gross_quantity=Decimal(0), positions={})):
        overview.apply(each)
    overview.record_journal_ends({"b": 20}, NOW)
    assert (wait_for_effect(log, kill, 1, 0).status, books(overview)[0]["state"]) == ("done", "killed")


def test_a_kill_is_not_done_while_the_desk_holds_what_portfolio_has_lost() -> None:
    overview = Overview()
    log = MagicMock()
    log.watcher().__enter__().overview = overview
    kill = command(KillSwitchPulled, 1)
    assert isinstance(kill, KillSwitchPulled)
    overview.apply(kill)
    for gross, status, state in ((2, "closing", "closing"), (0, "done", "killed")):
        overview.apply(msgspec.structs.replace(processed(20), gross_quantity=Decimal(gross)))
        overview.record_journal_ends({"b": 20}, NOW)
        assert (wait_for_effect(log, kill, 1, 0).status, books(overview)[0]["state"]) == (status, state)


def test_a_payout_shows_in_the_cash_before_the_next_booking() -> None:
    overview = Overview()
    for seq, cash in ((1, 1_000), (5, 400), (1, 1_000)):  # a desk may send one again
        overview.apply(event(BookChanged, seq, settings=f'{{"cash":"{cash}"}}'))
    for seq, cash, expected in ((3, 900, "300"), (7, 250, "250")):
        overview.apply(event(PositionChanged, seq, instrument=BTC, cash=Decimal(cash)))
        assert books(overview)[0]["cash"] == expected


def test_the_json_document_contains_exact_decimals() -> None:
    (book,) = books(busy())
    assert (book["lag"], book["age_s"], book["equity"]) == (1000, 60.0, "101234.567")
    assert (book["state"], book["pnl_today"]) == ("behind", "238.8")
    assert book["positions"] == {BTC: "-0.25"}
    assert book["breakers"] == {"drawdown": 0, f"flash_move {BTC}": at(30)}
    for field, kind in (("orders", "OrderRequested"), ("confirmations", "ConfirmationRequested")):
        assert [each["id"] for each in book[field]] == [f"{kind}-18"]  # type: ignore[attr-defined]
    assert book["alert"]["text"] == HOSTILE  # type: ignore[index]


@pytest.mark.parametrize("command", [("status", "--once"), ("ops", "letters"), ("control", "pause", "my")])
def test_a_missing_ca_file_is_reported_in_one_sentence(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, command: tuple[str, ...]
) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_SECURITY", "ssl")
    monkeypatch.setenv("QUORUM_KAFKA_CA_FILE", str(tmp_path / "missing.pem"))
    result = quorum(*command)
    assert (result.code, result.out) == (KafkaError.exit_code, "")
    assert result.err == f"quorum: QUORUM_KAFKA_CA_FILE: no file at {tmp_path / 'missing.pem'}\n"


def test_an_unknown_kafka_setting_is_reported_in_one_sentence(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAPS", "x")
    result = quorum("status", "--once")
    assert (result.code, result.out) == (KafkaError.exit_code, "")
    assert result.err.startswith("quorum: QUORUM_KAFKA_BOOTSTRAPS is not a setting")


def test_shows_real_money_and_an_executor_that_is_missing_or_cut_off() -> None:
    overview = Overview()
    overview.apply(event(BookChanged, 1, settings='{"accounts": {"binance": {}}}'))
    overview.apply(processed(20))
    overview.record_journal_ends({"b": 20}, NOW)
    assert "b: REAL MONEY at binance" in shown(overview)
    assert "no executor reports from binance" in shown(overview)
    for minute, problem, state in ((19, "", "no venue"), (20, "", "running"), (20, "timed out", "no venue")):
        overview.apply(event(ExecutorReported, minute, venue="binance", problem=problem))
        assert books(overview)[0]["state"] == state
    assert books(overview)[0]["reason"] == "executor at binance: timed out"


def test_a_testnet_has_play_money() -> None:
    overview = Overview()
    overview.apply(event(BookChanged, 1, settings='{"accounts": {"bybit": {"testnet": true}}}'))
    assert "b: testnet at bybit" in shown(overview)
    assert books(overview)[0]["money"] == "play"


def test_a_lost_journal_is_not_taken_for_a_new_book() -> None:
    overview = Overview()
    overview.apply(event(BookChanged, 1, settings="{}"))
    assert "no sequencer has started its journal" in shown(overview)
    overview.apply(processed(19))
    assert "its journal is missing" in shown(overview)


def test_a_failure_is_no_longer_shown_once_the_book_has_got_past_it() -> None:
    overview = Overview()
    overview.apply(processed(9))
    overview.apply(event(ProcessingFailed, 10, agent="trust", error="mine.py is not trusted"))
    assert "critical: trust: mine.py is not trusted" in shown(overview)
    overview.apply(processed(19))
    assert "not trusted" not in shown(overview)
    assert books(overview)[0]["alert"] is None


def test_a_rejection_is_shown_for_an_hour() -> None:
    overview = busy()
    overview.apply(event(OrderRejected, 19, key=BTC, reason="no room"))
    assert f"an order in {BTC} was rejected: no room" in shown(overview)
    assert "no room" not in shown(overview, at(80))


@pytest.mark.parametrize(
    ("kind", "status", "resting", "problem", "words"),
    [
        ("ccxt", "open", "0.25", "", "at the venue"),
        ("ccxt", "open", "0.24999", "", "at the venue"),
        ("ccxt", "open", "0.249", "", "partly at the venue"),
        ("ccxt", "open", "0.1", "", "partly at the venue"),
        ("ccxt", "refused", "0.25", "", "NOT at the venue"),
        ("ccxt", "open", "0.25", "blocked", "unconfirmed"),
        ("own", "open", "0.25", "", "your executor's"),
    ],
)
def test_says_whether_a_stop_rests_at_the_venue(kind: str, status: str, resting: str, problem: str, words: str) -> None:
    overview = busy()
    venue = BTC.partition("@")[2]
    settings = {"accounts": {venue: {"kind": kind}}, "instruments": [{"id": BTC, "lot_size": "0.001"}]}
    for each in (
        event(BookChanged, 1, settings=json.dumps(settings)),
        event(OrderRequested, 19, id="stop", instrument=BTC, role="stop", order_type="stop"),
        event(PlacementStarted, 19, id="placed", order="stop", quantity=Decimal(resting)),
        event(PlacementChanged, 19, placement="placed", status=status, order=""),
        event(ExecutorReported, 20, venue=venue, problem=problem),
    ):
        overview.apply(each)
    assert f"({words})" in shown(overview, width=200)
    assert books(overview)[0]["money"] == ("unknown" if kind == "own" else "real")
