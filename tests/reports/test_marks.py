"""The equity that a sweep computes from spans of marks is the one that a replay reads from their events."""

from __future__ import annotations

from decimal import Decimal

import numpy as np
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from quorum.agents.scan.marks import MarkedSpan
from quorum.agents.state.portfolio import Accounts
from quorum.reports.handlers import handlers_of
from quorum.reports.measures.equity_marks import Marking, Priced, marked_equity
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from tests.agents.builders import make_book
from tests.schemas.samples import sparse

BOOK = make_book()
INSTRUMENT = BOOK.instruments[0].id
AMOUNTS = st.decimals(-(10**9), 10**9, places=8)
HELD = st.dictionaries(st.integers(0, 1), AMOUNTS)
PRICES = st.lists(st.tuples(st.floats(1e-8, 1e7), st.floats(1e-8, 1e7)), min_size=1, max_size=4)
SPANS = st.lists(st.tuples(AMOUNTS, HELD, PRICES, st.booleans(), st.booleans()), max_size=5)
Span = tuple[Decimal, dict[int, Decimal], list[tuple[float, float]], bool, bool]


@given(SPANS, st.integers(0, 40), st.integers(0, 200))
def test_spans_give_the_equity_of_their_events(spans: list[Span], first: int, length: int) -> None:
    events: list[EquityMarked | PositionChanged] = []
    mixed: list[EquityMarked | MarkedSpan | PositionChanged] = []
    now = step = 10 * NS_PER_MIN
    for cash, held, prices, is_scanned, has_fill in spans:
        times = list(range(now, now := now + step * len(prices), step))
        accounts = Accounts("b", "b/portfolio", cash, cash, cash, [*held], [*held.values()], cash)
        span = MarkedSpan(accounts, times, times, np.array(prices))
        marks = [mark for _, mark in span.events()]
        fills = [replace(sparse(PositionChanged), instrument=INSTRUMENT, quantity=cash, cash=cash)] * has_fill
        events += [*marks, *fills]
        mixed += [span, *fills] if is_scanned else [*marks, *fills]
    run = BOOK, 0, Priced(np.zeros(1, np.int64), first * NS_PER_MIN, (first + length) * NS_PER_MIN), {INSTRUMENT: 0.3}
    marking = Marking()
    for event in events:
        handlers_of(Marking)[type(event)](marking, event)
    expected, found = marking.marks(*run), marked_equity(mixed, *run)
    assert (found[0].tolist(), found[1].tolist()) == (expected.times.tolist(), expected.equity.tolist())
