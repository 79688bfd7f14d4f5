"""`quorum control` and `quorum letters`: checks before a command is sent, and what is printed."""

from __future__ import annotations

import time
from decimal import Decimal
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from quorum.cli.live import letters
from quorum.cli.live.control import chosen, described, envelope, send
from quorum.cli.live.letters import escaped, line_of
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import Command, KillSwitchPulled
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.operations import RecordRefused
from quorum.streams.ops.outcome import Outcome
from tests.agents.builders import BTC, at
from tests.cli.commands import quorum, refusal
from tests.streams.test_overview import event

OPEN = ["aa11", "aa22", "bb33"]


def test_a_confirmation_is_found_by_its_id_or_a_unique_prefix() -> None:
    assert chosen(OPEN, "aa11", "b") == "aa11"
    assert chosen(OPEN, "b", "b") == "bb33"


@pytest.mark.parametrize(
    ("prefix", "error"),
    [
        ("aa", "2 open confirmations of b begin with 'aa'"),
        ("c", "no open confirmation of b begins with 'c'; available: aa11, aa22, bb33"),
    ],
)
def test_rejects_an_ambiguous_or_unknown_confirmation_prefix(prefix: str, error: str) -> None:
    with pytest.raises(QuorumError, match=error):
        chosen(OPEN, prefix, "b")
    with pytest.raises(QuorumError, match="available: none"):
        chosen([], prefix, "b")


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
    assert described(asked, at(0)) == f"c1  sell 0.50 {BTC}, notional 21,000.5, lapses in 60 s"
    manual = replace(asked, request="r1", closes=asked.quantity)
    assert f"c1  sell 0.50 {BTC} to be flat, " in described(replace(manual, target="flat"), at(0))
    reversal = described(replace(manual, target="short"), at(0))
    assert f"close the position of 0.50, then sell 0.50 {BTC} to be short" in reversal


def test_the_kill_switch_requires_yes_without_a_terminal() -> None:
    assert "add --yes" in refusal("control", "kill", "btc")


def test_a_command_is_dated_when_it_is_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    sent: list[Command] = []

    def command(_kafka: object, given: Command, _wait_s: float) -> Outcome:
        sent.append(given)
        return Outcome(seq=1, taken_seq=1)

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
    monkeypatch.setattr(letters, "_newest_first", lambda: iter(found))
    listed = quorum("letters", "list").out
    assert reasons[0] not in listed
    assert "1 duplicates not shown" in listed
    assert reasons[0] in quorum("letters", "list", "--duplicates").out


def test_the_keys_of_two_operators_fit_under_one_heading(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    lines = "".join(quorum("control", "key", "--operator", name).out for name in ("ann", "bob"))
    assert list(yaml.safe_load(f"operators:\n{lines}")["operators"]) == ["ann", "bob"]
