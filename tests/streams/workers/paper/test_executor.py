"""The paper account produces the fills of a replay, despite reordered and repeated records and crashes."""

from collections.abc import Sequence
from random import Random

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.base import Event
from quorum.schemas.codec import decode_trusted, encode
from quorum.schemas.errors import KafkaError
from quorum.schemas.events.execution import OrderAccepted, OrderFilled, OrderRequested, ends_order
from quorum.streams.workers.desk.progress import build_progress_report
from quorum.streams.workers.paper import account as paper
from quorum.streams.workers.paper.account import Answer, Offsets, Order, PaperBook
from tests.support.replay.exchange_cases import Case, cases
from tests.support.replay.venue import book_of, frame_of, ns, sent, trade
from tests.support.replay.venue import order as order_of
from tests.support.streams.accounts import with_account
from tests.support.streams.paper_topics import Topics
from tests.support.streams.papers import History, kinds, progress_of, replayed, simulate
from tests.support.tiers import sized


def in_one_pass(history: History) -> list[Answer]:
    """Return the answers of a single pass over a history, in time order."""
    return feed(PaperBook(history.book.name, history.book), history)


def feed(book: PaperBook, history: History) -> list[Answer]:
    """Process a whole history in one pass and return the answers."""
    for offset, entry in enumerate(history.journal):
        book.add_records(offset, [entry])
    for offset, order in enumerate(history.orders):
        book.add_order(offset, order, 0)
    book.update_progress(history.progress[-1])
    book.advance()
    assert book.seq == history.journal[-1].seq
    return book.release(NEVER - 1)


def in_time(answers: Sequence[Answer]) -> list[Answer]:
    return sorted(answers, key=lambda answer: answer.observed_at)


@pytest.fixture(scope="module", params=[1, 5])
def history(request: pytest.FixtureRequest) -> History:
    return replayed(request.param)


def test_matches_the_fills_of_a_replay(history: History) -> None:
    assert {"OrderRequested", "CancelRequested", "OrderAccepted", "OrderFilled", "OrderCanceled"} <= kinds(history)
    protecting = {order.id for order in history.orders if isinstance(order, OrderRequested) and order.protects}
    assert any(isinstance(answer, OrderFilled) and answer.order in protecting for answer in history.answers)
    assert in_one_pass(history) == in_time(history.answers)


@pytest.mark.slow
@given(cases)
def test_matches_the_simulated_exchange_on_random_orders(case: Case) -> None:
    history = simulate(case)
    assert in_one_pass(history) == in_time(history.answers)


@pytest.mark.slow
@settings(max_examples=sized(12, nightly=30))
@given(seed=st.integers(0, 2**32))
def test_reordered_and_repeated_records_do_not_change_the_fills(history: History, seed: int) -> None:
    fills = Topics(history, Random(seed)).run()
    assert len(fills) == len(history.answers)
    assert in_time(sorted(fills, key=_id)) == in_time(sorted(history.answers, key=_id))


@pytest.mark.slow
@settings(max_examples=sized(24, nightly=60))
@given(seed=st.integers(0, 2**32))
def test_crashes_neither_lose_nor_repeat_fills(history: History, seed: int) -> None:
    fills = Topics(history, Random(seed)).run(faults=True)
    assert sorted(map(encode, fills)) == sorted(map(encode, history.answers))


@pytest.mark.slow
@given(cases, st.integers(0, 2**32))
def test_crashes_on_random_markets_neither_lose_nor_repeat_fills(case: Case, seed: int) -> None:
    history = simulate(case)
    fills = Topics(history, Random(seed)).run(faults=True)
    assert sorted(map(encode, fills)) == sorted(map(encode, history.answers))


@pytest.mark.slow
@settings(max_examples=10)
@given(seed=st.integers(0, 2**32))
def test_a_lagging_desk_neither_exhausts_memory_nor_loses_fills(history: History, seed: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(paper, "MAX_WAITING", 20)
        topics = Topics(history, Random(seed))
        most = 0
        while topics.book.seq < history.journal[-1].seq:
            topics.turn(faults=True)
            most = max(most, len(topics.book._waiting_records))
    topics.fills += topics.book.release(NEVER - 1)
    assert most == 20
    assert sorted(map(encode, topics.fills)) == sorted(map(encode, history.answers))


def in_batches(history: History, rng: Random) -> tuple[list[Answer], bytes]:
    """Process a history in frames of random lengths, and return the answers and the exchange's last snapshot."""
    book = PaperBook(history.book.name, history.book)
    for order in history.orders:
        book.add_order(0, order, 0)
    while book.seq < len(history.journal):
        frame = history.journal[book.seq : book.seq + rng.choice([1, 3, 30, 150, 5_000])]
        book.add_records(0, frame)
        book.update_progress(history.progress[frame[-1].seq - 1])
        book.advance()
    answers = book.release(NEVER - 1)
    return answers, book.saved(Offsets()).state


@pytest.mark.parametrize("seed", range(4))
def test_batch_boundaries_change_neither_answers_nor_snapshots(history: History, seed: int) -> None:
    assert in_batches(history, Random(seed)) == in_batches(history, Random(seed + 100))


@settings(derandomize=True, max_examples=sized(40, nightly=400))
@given(cases, st.integers(0, 2**32))
def test_batch_boundaries_change_nothing_on_random_markets(case: Case, seed: int) -> None:
    history = simulate(case)
    assert in_batches(history, Random(seed)) == in_batches(history, Random(seed + 1))


def test_batch_boundaries_do_not_change_what_is_kept_of_an_instrument_without_orders() -> None:
    frame = frame_of([trade(second, 100 + second % 7) for second in range(1, 3_000)])
    journal = [frame.event(row, "scene", row + 1) for row in range(len(frame))]
    history = History(book_of(), journal, [], progress_of(book_of(), journal, []), [])
    assert len({in_batches(history, Random(seed))[1] for seed in range(4)}) == 1


def _id(event: Event) -> str:
    return event.id


# Step by step


def test_a_journal_entry_waits_for_the_desk_and_all_earlier_orders(history: History) -> None:
    book = PaperBook(history.book.name, history.book)
    first = history.orders[0]
    for offset, entry in enumerate(history.journal[: first.seq + 2]):
        book.add_records(offset, [entry])
    book.advance()
    assert book.seq == 0
    book.update_progress(history.progress[first.seq - 2])
    book.advance()
    assert book.seq == first.seq - 1
    book.update_progress(history.progress[first.seq])
    book.advance()
    assert book.seq == first.seq - 1, "the desk speaks of an order that is not here"
    for order in history.orders:
        book.add_order(0, order, 0)
    book.advance()
    assert book.seq == first.seq + 1
    assert [answer.cause for answer in book.release(NEVER - 1)][:1] == [first.id]


def test_a_completed_order_is_not_filled_again(history: History) -> None:
    """If the order and the account are lost, the order is sent again and its first send time is unknown."""
    ends = {answer.order: answer for answer in history.answers if ends_order(answer)}
    known = [replace(answer, id=f"{answer.id}-before") for answer in ends.values()]
    book = PaperBook(history.book.name, history.book)
    book.mark_produced(known)
    assert feed(book, history) == [
        answer for answer in in_time(history.answers) if getattr(answer, "order", "") not in ends
    ]
    again = PaperBook(history.book.name, history.book)
    assert again.restore(decode_trusted(encode(book.saved(Offsets()))))  # type: ignore[arg-type]
    assert again._orders_with_published_end == set(ends)


def test_releases_each_answer_once_and_not_early(history: History) -> None:
    book = PaperBook(history.book.name, history.book)
    first = history.answers[0]
    for offset, entry in enumerate(history.journal[:200]):
        book.add_records(offset, [entry])
    for order in history.orders:
        book.add_order(0, order, 0)
    book.update_progress(history.progress[199])
    book.advance()
    assert book.due == first.observed_at
    assert book.release(first.observed_at - 1) == []
    assert {answer.observed_at for answer in book.release(first.observed_at)} == {first.observed_at}
    assert book.release(first.observed_at) == []


def test_a_frame_is_read_again_after_a_restore_until_its_last_record_is_processed(history: History) -> None:
    book = PaperBook(history.book.name, history.book)
    book.add_records(7, history.journal[:3])
    book.add_records(9, history.journal[1:5])
    offsets = []
    for progress in history.progress[:5]:
        book.update_progress(progress)
        book.advance()
        offsets.append(book.resume_offsets(Offsets(journal=10)).journal)
    assert offsets == [7, 7, 9, 9, 10]


def test_records_may_wait_for_one_latency_only_while_nothing_is_open() -> None:
    book = PaperBook("scene", book_of(latency_ms=100))
    prices = frame_of([trade(1, 100), trade(2, 100)])
    assert book.slack_ns == ns(0.1) - ns(0)

    book.add_records(0, [prices.event(0, "scene", 1)])
    book.update_progress(build_progress_report("desk", "scene", 1, ns(1), orders=1))
    assert book.slack_ns == 0, "an order is on its way"
    book.add_order(0, replace(sent(order_of("a", "buy"), ns(1)), book="scene", seq=1), 0)
    book.advance()
    book.release(NEVER - 1)
    assert book.slack_ns == 0, "an order is working"

    book.add_records(1, [prices.event(1, "scene", 2)])
    book.update_progress(build_progress_report("desk", "scene", 2, ns(2), orders=1))
    book.advance()
    assert book.slack_ns == 0, "a fill waits for its time"
    book.release(NEVER - 1)
    assert book.slack_ns > 0


def test_a_gap_in_the_journal_stops_the_book(history: History) -> None:
    book = PaperBook(history.book.name, history.book)
    book.add_records(0, [history.journal[0]])
    book.add_records(1, [history.journal[2]])
    book.update_progress(build_progress_report("report", history.book.name, 3, history.journal[2].observed_at))
    with pytest.raises(KafkaError, match="entries are missing between 0 and 3"):
        book.advance()


def test_more_orders_than_the_desk_reported_stop_the_book(history: History) -> None:
    book = PaperBook(history.book.name, history.book)
    first = history.orders[0]
    stranger: Order = msgspec.structs.replace(first, id="stranger")
    orders = [stranger, *(order for order in history.orders if order.seq == first.seq)]
    for order in orders:
        book.add_order(0, order, 0)
    book.update_progress(history.progress[first.seq - 1])
    with pytest.raises(KafkaError, match=f"{len(orders)} orders up to record"):
        book.advance()


def test_rejects_a_damaged_snapshot_without_side_effects(history: History) -> None:
    topics = Topics(history, Random(1))
    for _ in range(40):
        topics.turn(faults=False)
    saved = topics.book.saved(Offsets())
    book = PaperBook(history.book.name, history.book)
    assert not book.restore(msgspec.structs.replace(saved, state=saved.state[:-1] + b"?"))
    assert not book.restore(msgspec.structs.replace(saved, book="other"))
    assert book.seq == 0
    assert book.restore(saved)
    assert book.seq == topics.book.seq > 0


def test_a_book_with_an_account_is_simulated_except_live(history: History) -> None:
    real = with_account(history.book)
    assert feed(PaperBook(real.name, real), history) == in_one_pass(history)
    restored = PaperBook(real.name, is_live=True)
    assert restored.restore(PaperBook(real.name, real).saved(Offsets()))
    for live in (PaperBook(real.name, real, is_live=True), restored):
        assert feed(live, history) == []


def test_an_acceptance_by_another_executor_ends_the_simulation_for_good(history: History) -> None:
    book = history.book
    stamps = {"key": book.instruments[0].id, "book": book.name, "occurred_at": 1, "observed_at": 1}
    account = PaperBook(book.name, book, is_live=True)
    account.mark_produced([OrderAccepted(id="an-order/accepted", order="an-order", **stamps)])
    restored = PaperBook(book.name, is_live=True)
    assert restored.restore(account.saved(Offsets()))
    assert feed(restored, history) == [] != feed(PaperBook(book.name, book, is_live=True), history)
