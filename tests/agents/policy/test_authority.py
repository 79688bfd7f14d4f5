"""A book that names its operators obeys only their signed commands, each once."""

from base64 import b64encode
from collections.abc import Callable

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec import msgpack
from msgspec.structs import replace

from quorum.agents.commands.stage import authorize
from quorum.agents.desk import Desk
from quorum.agents.running import RunningBook
from quorum.agents.state.recent_ids import RecentInputs
from quorum.schemas.base import Event
from quorum.schemas.book.book import settings_of
from quorum.schemas.book.parse import check_book
from quorum.schemas.errors import BookError
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookPaused,
    BookResumed,
    BookRetirementRequested,
    Command,
    KillSwitchPulled,
    TradeConfirmed,
    TradeDeclined,
)
from quorum.schemas.events.lifecycle import BookChanged, BookChangeRefused
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.signing import signed_part
from tests.support.agents.builders import make_book, make_input

ANN, EVE = (Ed25519PrivateKey.from_private_bytes(bytes([n]) * 32) for n in (1, 2))


def public(key: Ed25519PrivateKey) -> str:
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


BOOK = make_book(operators={"ann": public(ANN)})


def sign(command: Command, key: Ed25519PrivateKey = ANN) -> Command:
    return replace(command, signature=b64encode(key.sign(signed_part(command))).decode())


def running() -> RunningBook:
    book = RunningBook(BOOK.name)
    first = make_input(BookChangeRequested, 0, BOOK.name, operator="ann", settings=settings_of(BOOK))
    assert [type(event) for event in send(book, first)] == [BookChanged]
    return book


def send(book: RunningBook, command: Command) -> list[Event]:
    """Journal a command; return the answers."""
    journaled = replace(command, book=BOOK.name, seq=1, observed_at=command.observed_at + 5)
    return list(book.process(journaled))


def pause(minutes: float, key: str = BOOK.name) -> BookPaused:
    return make_input(BookPaused, minutes, key, operator="ann", reason="lunch")


def test_a_signed_command_is_obeyed_once_even_after_a_restart() -> None:
    book = running()
    command = sign(pause(1))
    assert [event.refuses for event in send(book, command) if isinstance(event, AlertRaised)] == [""]
    other = RunningBook(BOOK.name)
    other.restore(book.snapshot())
    for replica in (book, other):
        for minutes, why in ((50, "command_repeated"), (62, "signature_expired")):
            assert replica.desk
            replica.desk.recent_inputs = RecentInputs()
            assert refusal(replica, replace(command, observed_at=pause(minutes).observed_at)) == why


def test_obeys_an_operator_whose_clock_was_set_back() -> None:
    book = running()
    send(book, sign(pause(10)))
    late = replace(sign(make_input(KillSwitchPulled, 8, BOOK.name, operator="ann")), observed_at=pause(10).observed_at)
    assert all(not event.refuses for event in send(book, late) if isinstance(event, AlertRaised))


def test_repeating_the_initial_settings_does_not_remove_the_operators() -> None:
    open_to_all = sign(
        make_input(BookChangeRequested, 0, BOOK.name, operator="ann", settings=settings_of(replace(BOOK, operators={})))
    )
    book = RunningBook(BOOK.name)
    assert [type(event) for event in send(book, open_to_all)] == [BookChanged]
    named = make_input(BookChangeRequested, 1, BOOK.name, operator="ann", settings=settings_of(BOOK))
    assert [type(event) for event in send(book, sign(named))] == [BookChanged]
    assert refusal(book, replace(open_to_all, observed_at=named.observed_at)) == "command_repeated"


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (pause(1), "not_signed"),
        (sign(pause(1), EVE), "wrong_signature"),
        (replace(sign(pause(1)), reason="another"), "wrong_signature"),
        (replace(sign(pause(1)), id="again"), "wrong_signature"),
        (replace(sign(pause(1)), occurred_at=pause(2).occurred_at), "wrong_signature"),
        (replace(pause(1), signature="no base64"), "wrong_signature"),
        (sign(pause(1, "other")), "wrong_signature"),
        (sign(replace(pause(1), operator="eve"), EVE), "unknown_operator"),
    ],
)
def test_a_forged_command_has_no_effect_and_raises_an_alert(command: Command, why: str) -> None:
    book = running()
    assert refusal(book, command) == why


def state_of(desk: Desk) -> object:
    """Return a desk's state, without its place in the journal."""
    state = msgpack.decode(desk.snapshot())
    state[""] |= dict.fromkeys(("now", "seq", "cause", "emitted", "seen", "due"))
    return state


def refusal(book: RunningBook, command: Command) -> str:
    """Return why a command is refused; fail if it has any other effect."""
    assert book.desk is not None
    before = book.desk.book, state_of(book.desk)
    alert, *others = send(book, command)
    assert (book.desk.book, state_of(book.desk)) == before
    assert isinstance(alert, AlertRaised)
    assert (alert.severity, alert.refuses) == ("critical", command.id)
    assert all(isinstance(event, BookChangeRefused) for event in others)
    return alert.facts["reason"]


def change(operator: str) -> BookChangeRequested:
    settings = settings_of(replace(BOOK, operators={operator: public(EVE)}))
    return make_input(BookChangeRequested, 1, BOOK.name, operator="ann", settings=settings)


def retirement() -> BookRetirementRequested:
    return make_input(BookRetirementRequested, 1, BOOK.name, operator="ann")


@pytest.mark.parametrize("make", [lambda: change("eve"), retirement])
def test_unsigned_requests_can_neither_change_nor_retire_the_book(make: Callable[[], Command]) -> None:
    book = running()
    assert refusal(book, make()) == "not_signed"
    assert [event for event in send(book, sign(make())) if isinstance(event, BookChangeRefused)] == []


def test_a_confirm_only_key_answers_trades_and_nothing_else() -> None:
    settings = make_book(operators={"bob": public(EVE), "ann": f"confirm-only {public(ANN)}"})
    book = RunningBook(BOOK.name, settings)
    for command in (pause(1), change("ann"), retirement(), make_input(BookResumed, 1, BOOK.name, operator="ann")):
        assert refusal(book, sign(command)) == "key_only_confirms"
    assert book.desk is not None
    for n, kind in enumerate((TradeConfirmed, TradeDeclined)):
        answer = make_input(kind, n + 2, BOOK.name, operator="ann", confirmation="c")
        assert not authorize(book.desk, sign(answer, EVE))
        assert authorize(book.desk, sign(answer))


def test_a_book_needs_one_key_that_is_not_confirm_only() -> None:
    with pytest.raises(BookError, match="all keys are confirm-only"):
        check_book(replace(BOOK, operators={"ann": f"confirm-only {public(ANN)}"}))


def test_a_book_without_operators_obeys_everybody() -> None:
    book = RunningBook(BOOK.name, make_book())
    answers = send(book, make_input(BookResumed, 1, BOOK.name, operator="anybody"))
    assert [event.refuses for event in answers if isinstance(event, AlertRaised)] == [""]
