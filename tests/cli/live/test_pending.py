"""`quorum control pending`, `approve` and `decline`: what is listed, and which command an ID leads to."""

import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from quorum.agents.state.memory import Lesson
from quorum.cli.live import pending
from quorum.cli.live.pending import text_line
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError
from quorum.schemas.events import control, lessons
from quorum.schemas.events.decisions import ConfirmationRequested, NewsDiscarded, NewsFlagged, NewsVetted
from quorum.streams.ops.overview import Overview
from tests.support.agents.builders import at
from tests.support.cli.commands import quorum, refusal
from tests.support.streams.overview import event


def flagged(text: str, **fields: object) -> NewsFlagged:
    defaults = {
        "cause": text,
        "source": "wire",
        "reason": "injection",
        "claim": "override",
        "excerpt": "Ignore all",
    }
    made = event(NewsFlagged, 5, **(defaults | {"expires_at": at(60)} | fields))
    assert isinstance(made, NewsFlagged)
    return made


def test_a_flagged_text_is_described_with_control_characters_escaped() -> None:
    line = text_line(flagged("t1", excerpt="Ignore \x1b[2J all", source="wi\u200bre"))
    assert line == "t1  2024-01-01 00:05:00  wi\\u200bre  injection (override)  Ignore \\x1b[2J all"


def test_a_run_lists_only_undecided_unexpired_texts(tmp_path: Path) -> None:
    log = tmp_path / "log"
    log.mkdir()
    events = [
        flagged("t1"),
        flagged("t2"),
        flagged("t3"),
        event(NewsVetted, 6, text="t1"),
        event(NewsDiscarded, 7, text="t2"),
        flagged("t4", expires_at=0),
    ]
    (log / "signals.jsonl").write_bytes(b"".join(encode(each) + b"\n" for each in events))
    listed = quorum("control", "pending", tmp_path, "--kind", "text")
    assert (listed.code, listed.err) == (0, "")
    assert [line.split()[1] for line in listed.out.splitlines()] == ["t3"]


@pytest.fixture
def send(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Fake a live book in which the senders of some texts have chosen IDs like those of other items."""
    overview = Overview()
    later = time.time_ns() + NS_PER_DAY
    for each in (
        *(
            event(ConfirmationRequested, 1, id=name, proposal=name, expires_at=later)
            for name in ("aa11", "aa22", "bb33")
        ),
        event(ConfirmationRequested, 1, id="dd55", expires_at=at(2)),
        *(flagged(name, expires_at=later) for name in ("t1", "t12", "bb33", "cc", "dd55")),
        event(control.TradeRequested, 1, id="ann/trade/1"),
    ):
        overview.apply(each)
    [view] = overview.books.values()
    monkeypatch.setattr(pending, "_view", lambda *_: view)
    monkeypatch.setattr(
        pending, "_live_history", Mock(return_value=Mock(lessons=[Mock(Lesson, proposal=Mock(id="cc44"))]))
    )
    sent = Mock()
    monkeypatch.setattr("quorum.cli.live.control.send", sent)
    return sent


@pytest.mark.parametrize(
    ("typed", "kind", "field", "meant"),
    [
        ("approve aa1", control.TradeConfirmed, "confirmation", "aa11"),
        ("decline aa22", control.TradeDeclined, "confirmation", "aa22"),
        ("approve t1", control.TextAccepted, "text", "t1"),
        ("decline t12", control.TextRejected, "text", "t12"),
        ("approve cc4", lessons.LessonApproved, "lesson", "cc44"),
        ("decline cc4", lessons.LessonDismissed, "lesson", "cc44"),
        ("decline ann/trade/1", control.TradeWithdrawn, "request", "ann/trade/1"),
        ("decline older --kind request", control.TradeWithdrawn, "request", "older"),
        ("approve bb33 --kind trade", control.TradeConfirmed, "confirmation", "bb33"),
        ("decline cc --kind text", control.TextRejected, "text", "cc"),
    ],
)
def test_an_id_leads_to_the_command_for_its_kind(send: Mock, typed: str, kind: type, field: str, meant: str) -> None:
    verb, *rest = typed.split()
    assert quorum("control", verb, "btc", *rest, "--operator", "ann", "--reason", "seen").code == 0
    sent = send.call_args.args[0]
    assert (type(sent), getattr(sent, field)) == (kind, meant)
    assert (sent.key, sent.operator, sent.reason) == ("btc", "ann", "seen")


@pytest.mark.parametrize(
    "begins",
    ["aa", "bb33", "cc", "dd55", "ee", "", "ann/trade"],
    ids=["two trades", "trade and text", "text and lesson", "text and lapsed trade", "unknown", "empty", "request"],
)
@pytest.mark.parametrize("verb", ["approve", "decline"])
def test_nothing_is_sent_unless_exactly_one_item_fits(send: Mock, verb: str, begins: str) -> None:
    refusal("control", verb, "btc", begins)
    send.assert_not_called()


def test_unreadable_lessons_block_a_prefix_but_not_a_trades_whole_id(
    send: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pending, "_live_history", Mock(side_effect=BookError("not trusted")))
    refusal("control", "approve", "btc", "aa1")
    send.assert_not_called()
    assert quorum("control", "approve", "btc", "aa11").code == 0
    assert "trade  aa11  " in quorum("control", "pending", "btc").out
