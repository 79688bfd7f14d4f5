"""Properties of the simulated exchange on random markets and orders, with times and prices that often tie."""

from collections.abc import Sequence
from decimal import ROUND_UP, Decimal, localcontext
from fractions import Fraction
from typing import Any

import msgspec
import pytest
from hypothesis import event as note
from hypothesis import example, given
from hypothesis import strategies as st

from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.codec import decode, encode
from quorum.schemas.events.execution import (
    OrderAccepted,
    OrderCanceled,
    OrderExpired,
    OrderFilled,
    OrderRejected,
    OrderRequested,
)
from tests.support.replay.exchange_cases import IDS, INSTRUMENTS, STEP, Case, case_of, cases
from tests.support.replay.venue import Row, book_of, drive, frame_of, ns, order, send

ENDS = (OrderRejected, OrderCanceled, OrderExpired)


def run(case: Case, *, spans: bool = False) -> tuple[list[Event], SimulatedExchange]:
    exchange = SimulatedExchange(case.book)
    return drive(exchange, case.frames, case.commands, spans=spans), exchange


def fills_of(events: Sequence[Event]) -> list[OrderFilled]:
    return [event for event in events if isinstance(event, OrderFilled)]


def requests_of(case: Case) -> dict[str, OrderRequested]:
    return {c.id: c for sent in case.commands.values() for c in sent if isinstance(c, OrderRequested)}


@pytest.mark.slow
@given(cases)
def test_processing_by_span_or_by_row_gives_the_same_events_and_state(case: Case) -> None:
    by_row, one = run(case)
    by_span, other = run(case, spans=True)
    uncut, _ = run(case._replace(cuts=[]), spans=True)
    assert by_span == by_row == uncut
    assert other.snapshot() == one.snapshot()
    note(f"fills: {min(len(fills_of(by_row)), 3)}")


@pytest.mark.slow
@given(cases)
def test_absorbing_a_skipped_row_equals_processing_it(case: Case) -> None:
    exchange = SimulatedExchange(case.book)
    frame = frame_of(case.rows, IDS)
    for row in range(len(frame)):
        for command in case.commands.get(row, ()):
            send(exchange, command, int(frame.observed_at[max(row - 1, 0)]))
        is_skipped = exchange.next_touch(frame, row, row + 1) > row
        absorbing = SimulatedExchange(case.book)
        answering = SimulatedExchange(case.book)
        saved = exchange.snapshot()
        for copy in (absorbing, answering):
            copy.restore(saved)
        absorbing.absorb(frame, row, row + 1)
        assert answering.on_row(frame, row) == exchange.on_row(frame, row)
        if is_skipped:
            assert answering.snapshot() == absorbing.snapshot()
        note(f"skipped: {is_skipped}")


@pytest.mark.slow
@given(cases, st.floats(0, 1))
def test_a_restored_exchange_continues_as_if_never_stopped(case: Case, share: float) -> None:
    uninterrupted, ended = run(case)
    cut = int(share * len(case.rows))
    first = SimulatedExchange(case.book)
    events = drive(
        first, [frame_of(case.rows[:cut], IDS)] if cut else [], {k: c for k, c in case.commands.items() if k <= cut}
    )
    second = SimulatedExchange(case.book)
    second.restore(first.snapshot())
    assert second.snapshot() == first.snapshot()
    assert second.due == first.due
    later = {k - cut: c for k, c in case.commands.items() if k > cut or (not cut and not k)}
    if cut < len(case.rows):
        events += drive(second, [frame_of(case.rows[cut:], IDS)], later)
    assert events == uninterrupted
    if cut < len(case.rows):
        assert second.snapshot() == ended.snapshot()


@given(cases, st.floats(0, 1))
def test_later_rows_do_not_change_earlier_events(case: Case, share: float) -> None:
    cut = max(1, int(share * len(case.rows)))
    noise = [
        row._replace(values=(*(value * 3 for value in row.values[:4]), *row.values[4:])) for row in case.rows[cut:]
    ]
    past = {k: c for k, c in case.commands.items() if k <= cut}
    known, _ = run(case._replace(rows=case.rows[:cut], commands=past, cuts=[]))
    other, _ = run(case._replace(rows=case.rows[:cut] + noise, commands=past, cuts=[]))
    assert other[: len(known)] == known


@given(cases)
def test_orders_never_overfill_and_end_at_most_once(case: Case) -> None:
    events, exchange = run(case)
    for name, request in requests_of(case).items():
        answers: list[Any] = [event for event in events if event.cause == name]
        fills = fills_of(answers)
        left = request.quantity
        for fill in fills:
            left -= fill.quantity
            assert fill.leaves_quantity == left >= 0
            assert fill.quantity % INSTRUMENTS[IDS.index(request.instrument)].lot_size == 0
        ended = [event for event in answers if isinstance(event, ENDS)]
        assert len(ended) + (left == 0) <= 1
        assert (not ended and left > 0) == any(name in held.orders for held in exchange._state.held)
        assert isinstance(answers[0], OrderRejected | OrderExpired if len(answers) == 1 and ended else OrderAccepted)
        assert not ended or answers[-1] is ended[0]


@given(cases)
def test_responses_are_unique_ordered_in_time_and_survive_encoding(case: Case) -> None:
    events, _ = run(case)
    assert len({event.id for event in events}) == len(events)
    latency_ns = case.venue["latency_ms"] * 1_000_000
    for name in requests_of(case):
        answers = [event for event in events if event.cause == name]
        observed = [event.observed_at for event in answers]
        assert observed == sorted(observed)
        assert all(event.occurred_at >= answers[0].occurred_at for event in answers)
    bar_ends = {(IDS[row.instrument], ns(row.occurred_s)) for row in case.rows if row.kind == BAR}
    for event in events:
        earliest = event.occurred_at - 60 * NS_PER_S * ((event.key, event.occurred_at) in bar_ends)  # the bar's start
        assert event.observed_at >= max(event.occurred_at, earliest + latency_ns)
        assert decode(encode(event)) == event


@given(cases)
def test_positions_sum_the_fills_and_respect_reduce_only_and_short_limits(case: Case) -> None:
    events, exchange = run(case)
    requests = requests_of(case)
    held = dict.fromkeys(IDS, Decimal(0))
    for fill in fills_of(events):
        before = held[fill.key]
        after = before + (fill.quantity if fill.side == "buy" else -fill.quantity)
        held[fill.key] = after
        if requests[fill.order].reduce_only:
            assert before * after >= 0
            assert abs(after) < abs(before)
            note("a reduce-only order filled")
    assert list(held.values()) == [each.quantity for each in exchange._state.held]
    assert held[IDS[1]] >= 0
    assert all(sum(lot.quantity for lot in each.lots.values()) == abs(each.quantity) for each in exchange._state.held)


@given(cases)
def test_protective_orders_fill_only_after_the_last_fill_of_their_entry(case: Case) -> None:
    events, _ = run(case)
    fills = fills_of(events)
    for name, request in requests_of(case).items():
        closed = [n for n, fill in enumerate(fills) if fill.order == name]
        if request.protects and closed:
            opened = [n for n, fill in enumerate(fills) if fill.order == request.protects]
            assert sum(fills[n].quantity for n in closed) <= sum(fills[n].quantity for n in opened)
            assert max(opened) < closed[0]
            assert fills[opened[0]].occurred_at <= fills[closed[0]].occurred_at
            note(f"a {request.role} filled")


@pytest.mark.slow
@given(cases)
def test_filled_entries_never_exceed_max_notional(case: Case) -> None:
    events, _ = run(case)
    requests = requests_of(case)
    for fill in fills_of(events):
        request = requests[fill.order]
        may_open = request.side == "buy" or INSTRUMENTS[IDS.index(request.instrument)].shortable
        if request.max_notional is not None and may_open:
            assert (request.quantity - fill.leaves_quantity) * fill.price <= request.max_notional


@given(cases)
def test_fills_pay_their_fee_and_respect_tick_limit_and_trigger_prices(case: Case) -> None:
    events, _ = run(case)
    requests = requests_of(case)
    for fill in fills_of(events):
        request = requests[fill.order]
        sign = 1 if fill.side == "buy" else -1
        rate = Fraction(str(case.venue[f"{fill.liquidity}_bps"])) / 10_000
        assert abs(Fraction(fill.fee) - Fraction(fill.price) * Fraction(fill.quantity) * rate) <= Fraction(1, 2 * 10**8)
        assert fill.price % STEP == 0
        if request.limit_price is not None:
            assert sign * fill.price <= sign * request.limit_price
        has_gaps = request.limit_price or (request.order_type == "take_profit" and case.rows[0].kind == BAR)
        if request.trigger_price and not has_gaps and case.venue["max_volume_pct"] is None and not _mixed(case):
            assert sign * fill.price >= sign * request.trigger_price


def _mixed(case: Case) -> bool:
    """Return whether row kinds are mixed: a trade may trigger an order that a quote fills later at any price."""
    return len({row.kind for row in case.rows}) > 1


@given(cases)
def test_no_fill_beats_the_best_price_of_its_row(case: Case) -> None:
    events, _ = run(case)
    for fill in fills_of(events):
        sign = 1 if fill.side == "buy" else -1
        best = [_best(row, fill.side) for row in case.rows if IDS[row.instrument] == fill.key and _is_of(fill, row)]
        assert any(sign * float(fill.price) >= sign * price for price in best)


@given(cases)
@example(case_of(seed=59910, row_count=56, order_count=20))  # a limit order rests between two overlapping bars
def test_without_slippage_a_bar_fills_only_at_prices_within_its_range(case: Case) -> None:
    rows = [row for row in case.rows if row.kind == BAR]
    events, _ = run(case._replace(rows=rows, venue=case.venue | {"slippage_bps": 0.0}, cuts=[]))
    for fill in fills_of(events):
        bars = (row for row in rows if _is_of(fill, row))
        assert any(row.values[2] <= fill.price <= row.values[1] for row in bars if IDS[row.instrument] == fill.key)


def _is_of(fill: OrderFilled, row: Row) -> bool:
    """Return whether a fill occurred with a row, or in the first tenth of a bar."""
    before_end = ns(row.occurred_s) - fill.occurred_at
    return before_end == 0 or 0.9 * row.values[5] < before_end <= row.values[5]


def _best(row: Row, side: str) -> float:
    if row.kind == BAR:
        return row.values[2 if side == "buy" else 1]
    return row.values[1 if row.kind == QUOTE and side == "buy" else 0]


@pytest.mark.slow
@given(cases)
def test_results_do_not_depend_on_the_thread_decimal_context(case: Case) -> None:
    expected, _ = run(case)
    with localcontext() as context:
        context.prec = 2
        context.rounding = ROUND_UP
        found, _ = run(case)
    assert found == expected


@pytest.mark.parametrize("kind", [BAR, TRADE, QUOTE])
def test_a_snapshot_records_whether_an_order_has_met_a_market_row(kind: int) -> None:
    exchange = SimulatedExchange(book_of(INSTRUMENTS))
    send(exchange, order("a", "buy", limit="50"), 0)
    unmet = exchange.snapshot()
    row = Row(kind, 60.0, (100.0, 100.0, 100.0, 100.0, 1.0, 60.0 * NS_PER_S))
    exchange.on_row(frame_of([row], IDS), 0)
    assert not msgspec.msgpack.decode(exchange.snapshot())["held"][0]["orders"]["a"]["may_take"]
    assert msgspec.msgpack.decode(unmet)["held"][0]["orders"]["a"]["may_take"]
