"""The equity that a sweep computes is the one that a replay reports."""

from __future__ import annotations

from decimal import Decimal

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.reports.handlers import handlers_of
from quorum.reports.measures.equity_marks import Marking, Priced, marked_equity
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from tests.support.agents.builders import make_book
from tests.support.schemas.samples import sparse

BOOK = make_book()
INSTRUMENT = BOOK.instruments[0].id
AMOUNTS = st.decimals(-(10**9), 10**9, places=8)


@given(st.lists(st.tuples(AMOUNTS, st.booleans()), max_size=20), st.integers(0, 40), st.integers(0, 200))
def test_a_sweep_has_the_equity_of_a_replay(marks: list[tuple[Decimal, bool]], first: int, length: int) -> None:
    events: list[EquityMarked | PositionChanged] = []
    for n, (cash, has_fill) in enumerate(marks, 1):
        events.append(replace(sparse(EquityMarked), observed_at=10 * n * NS_PER_MIN, equity=cash))
        events += [replace(sparse(PositionChanged), instrument=INSTRUMENT, quantity=cash, cash=cash)] * has_fill
    run = BOOK, 0, Priced(first * NS_PER_MIN, (first + length) * NS_PER_MIN), {INSTRUMENT: 0.3}
    marking = Marking()
    for event in events:
        handlers_of(Marking)[type(event)](marking, event)
    expected, found = marking.marks(*run), marked_equity(events, *run)
    assert (found[0].tolist(), found[1].tolist()) == (expected.times.tolist(), expected.equity.tolist())
