"""`quorum control` and `quorum ops letters`: checks before a command is sent, and what is printed."""

import time
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import yaml
from msgspec.structs import replace

from quorum.cli.live.pending import trade_line
from quorum.cli.live_connection import send
from quorum.cli.ops import letters
from quorum.cli.ops.letters import escaped, line_of
from quorum.runtime.command_envelope import envelope
from quorum.schemas.events.control import Command, KillSwitchPulled
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.operations import RecordRefused
from quorum.streams.ops.command_outcome import CommandOutcome
from tests.support.agents.builders import BTC, at
from tests.support.cli.commands import ROOT, quorum, refusal
from tests.support.streams.overview import event


def test_an_open_confirmation_shows_side_size_notional_and_expiry() -> None:
    asked = event(
        ConfirmationRequested,
        5,
        id="c1",
        instrument=BTC,
        side="sell",
        quantity=Decimal("0.50"),
        notional=Decimal("21000.5"),
        expires_at=at(1),
    )
    assert isinstance(asked, ConfirmationRequested)
    assert trade_line(asked, at(0)) == f"c1  sell 0.50 {BTC}, notional 21,000.5, lapses in 60 s"
    manual = replace(asked, request="r1", closes=asked.quantity)
    assert f"c1  sell 0.50 {BTC} to be flat, " in trade_line(replace(manual, target="flat"), at(0))
    reversal = trade_line(replace(manual, target="short"), at(0))
    assert f"close the position of 0.50, then sell 0.50 {BTC} to be short" in reversal


def test_the_kill_switch_requires_yes_without_a_terminal() -> None:
    assert "add --yes" in refusal("control", "kill", "btc")


def test_a_command_is_dated_when_it_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[Command] = []

    def command(_kafka: object, given: Command, _wait_s: float) -> CommandOutcome:
        sent.append(given)
        return CommandOutcome(seq=1, processed_seq=1)

    monkeypatch.setattr("quorum.streams.ops.commands.command", command)
    typed = KillSwitchPulled(**envelope("btc", "kill", "ann") | {"occurred_at": at(0), "observed_at": at(0)})
    before = time.time_ns()
    send(typed, 1.0)
    assert sent[0].occurred_at == sent[0].observed_at >= before


@pytest.mark.parametrize(("verb", "name"), [("pause", "BookPaused"), ("resume", "BookResumed")])
def test_rejects_an_overlong_reason_before_sending_the_command(verb: str, name: str) -> None:
    assert refusal("control", verb, "btc", "--reason", "x" * 2_001).startswith(f"{name}.reason")


def test_dead_letters_are_printed_with_control_characters_escaped() -> None:
    letter = event(RecordRefused, 1, position="news/0/7", reason="bad \x1b[2J", payload=b"\xff\x1b[2J\n")
    assert isinstance(letter, RecordRefused)
    assert line_of(letter) == "2024-01-01 00:01:00  news/0/7  bad \\x1b[2J"
    assert escaped(letter.payload) == "\\xff\\x1b[2J\\n"


def test_duplicate_dead_letters_are_listed_only_on_request(monkeypatch: pytest.MonkeyPatch) -> None:
    reasons = ["news/0/8: is a duplicate of an event taken before", "record is no JSON"]
    found = [event(RecordRefused, 1, position="news/0/8", reason=reason, payload=b"") for reason in reasons]
    monkeypatch.setattr(letters, "live_logs", lambda: [SimpleNamespace(newest=lambda _: [found * 2])])
    listed = quorum("ops", "letters").out
    assert reasons[0] not in listed
    assert "1 duplicates not shown" in listed
    assert reasons[0] in quorum("ops", "letters", "--duplicates").out


def test_a_refusal_is_known_by_its_record_and_not_by_its_id(monkeypatch: pytest.MonkeyPatch) -> None:
    stale = "tick: is stale: {} s before the newest tick".format
    found = [
        event(RecordRefused, 1, id=age, position="ticks/0/8", reason=stale(age), payload=payload)
        for age, payload in (("70", b"a"), ("71", b"a"), ("71", b"after the topic was recreated"))
    ]
    monkeypatch.setattr(letters, "live_logs", lambda: [SimpleNamespace(newest=lambda _: [found])])
    listed = quorum("ops", "letters").out
    assert (listed.count(stale(70)), listed.count(stale(71))) == (0, 2)


def test_the_keys_of_two_operators_fit_under_one_heading(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    lines = "".join(quorum("ops", "key", "--operator", name).out for name in ("ann", "bob"))
    assert list(yaml.safe_load(f"operators:\n{lines}")["operators"]) == ["ann", "bob"]


@pytest.mark.parametrize(
    ("command", "named"),
    [
        ("control pause btc.yaml", "btc.yaml"),
        ("control pending btc.yaml", "btc.yaml"),
        ("control learn btc --set cash=1", "--set"),
        ("books rename btc BTC", "BTC"),
        ("books apply none.yaml", "none.yaml"),
        ("books apply examples/btc.yaml --set risk.none=1", "risk.none"),
        ("live examples/btc.yaml --set risk.none=1", "risk.none"),
        ("venue check examples/btc.yaml --set risk.none=1", "risk.none"),
        ("venue check --reconcile examples/btc.yaml", "accounts"),
        ("venue check --reconcile btc --set cash=1", "--set"),
        ("ops lake setup s3://a/b --athena c --lock governance", "--lock"),
        ("data schema BarClosed --check", "--check"),
        ("ops worker desk --set cash=1", "--set"),
        ("ops worker desk examples/btc.yaml --set risk.none=1", "risk.none"),
        ("ops acl --print --apply", "--apply"),
        ("ops letters 17", "17"),
        ("ops token --revoke", "NAME"),
        ("ops token ann --read-only", "--read-only"),
        ("ops mcp analyst --trading", "--trading"),
    ],
)
def test_a_mistake_is_refused_before_any_connection(command: str, named: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("QUORUM_KAFKA_BOOTSTRAP", "127.0.0.1:1")  # a connection would end with exit code 3
    assert named in refusal(*command.split())


@pytest.mark.parametrize(
    ("typed", "kind", "fields"),
    [
        ("control pause btc", "BookPaused", {}),
        ("control resume btc", "BookResumed", {}),
        ("control kill btc --yes", "KillSwitchPulled", {}),
        ("control limits btc order_pct=5", "RulesChanged", {"changes": {"order_pct": 5}}),
        ("control trade btc A@x auto", "UnlockRequested", {"instrument": "A@x"}),
        ("control write-off btc A@x --price 2", "WriteOffRequested", {"instrument": "A@x", "price": 2}),
        (
            "control trade btc A@x short --max-quantity 1 --limit 3 --stop 4 --take-profit 2",
            "TradeRequested",
            {"target": "short", "max_quantity": 1, "limit_price": 3, "stop_price": 4, "take_profit_price": 2},
        ),
        ("models promote btc m", "PromotionRequested", {"model": "m"}),
        ("models demote btc m", "DemotionRequested", {"model": "m"}),
        ("books retire btc", "BookRetirementRequested", {}),
    ],
)
def test_a_command_becomes_its_event(
    typed: str, kind: str, fields: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = Mock(return_value=CommandOutcome(refusal="no"))
    monkeypatch.setattr("quorum.streams.ops.commands.command", sent)
    monkeypatch.setattr("quorum.cli.live.books.running_desk", lambda _: None)
    refusal(*typed.split(), "--reason", "why", "--operator", "ann")
    given = sent.call_args.args[1]
    expected = {"key": "btc", "operator": "ann", "reason": "why", **fields}
    assert (type(given).__name__, {name: getattr(given, name) for name in expected}) == (kind, expected)
