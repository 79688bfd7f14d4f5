"""Finds the scheduled questions of a span in advance, and applies their answers without emitting events."""

from __future__ import annotations

from math import copysign

from quorum.agents.bulk.layout import (
    KEEP,
    REFUSED,
    Answers,
    Arrays,
    Ask,
    Foresight,
    Record,
    ask_of,
    shown_of,
    store_question,
    store_seen,
)
from quorum.agents.frame import Columns, Ints
from quorum.agents.rules.crossing import proposed, rule_side, side_of, voted
from quorum.agents.rules.indicators import shown_now, step
from quorum.agents.rules.kernels import in_place, inlined, kernel
from quorum.agents.rules.records import Shown, row_of, rules_of, settings_of, signal_of, store_row, store_vote


@in_place
def foresee(
    frame: Columns, lo: int, hi: int, timers: tuple[int, int, int], state: Foresight, found: Answers
) -> tuple[int, int]:
    """Write the questions between rows [lo, hi) to `found`, assuming that nothing but these rows happens.

    The timers are the time and the interval of the next questions, and how long their answers take. The search ends
    when `found` is full, or at questions whose answers would come after the next row. Returns the number of questions
    found, and the time of the first ones that were left out.
    """
    kind, instrument, number, occurred_at, observed_at, values = frame
    rows, seen, settings, asked_at, asked_price = state
    (ask_at, every, latency), fixed, count = timers, settings_of(settings), 0
    for i in range(lo, hi):
        wait = observed_at[i] - ask_at
        if wait > 0:
            if wait < latency or count + len(rows) >= len(found.asks):
                break
            for k in range(len(rows)):
                if seen[k, 0] > asked_at[k]:
                    store_question(found, count, ask_at, k, seen, shown_now(row_of(rows, k), asked_price[k]))
                    asked_at[k], asked_price[k], count = seen[k, 0], rows[k, 0], count + 1
            ask_at += -(-wait // every) * every
        k = instrument[i]
        store_row(rows, k, step(row_of(rows, k), kind[i], number[i], occurred_at[i], values, i, fixed))
        store_seen(seen, k, observed_at[i], kind[i], number[i], int(values[i, 5]), occurred_at[i])
    return count, ask_at


@inlined
def equal(x: float, y: float) -> bool:
    """Return whether two numbers are written alike. -0.0 and 0.0 are not."""
    return x == y and (x != 0.0 or copysign(1.0, x) == copysign(1.0, y))


@inlined
def shows(now: Shown, foreseen: Shown) -> bool:
    """Return whether a question shows the numbers that were foreseen."""
    return (
        equal(now.close, foreseen.close)
        and equal(now.return_since_ask, foreseen.return_since_ask)
        and equal(now.ema_fast, foreseen.ema_fast)
        and equal(now.ema_slow, foreseen.ema_slow)
        and equal(now.rsi, foreseen.rsi)
        and equal(now.atr, foreseen.atr)
        and equal(now.volatility, foreseen.volatility)
        and equal(now.drawdown, foreseen.drawdown)
        and equal(now.bars, foreseen.bars)
    )


@inlined
def cites(ask: Ask, seen: Ints, k: int) -> bool:
    """Return whether a foreseen question is about the `k`-th instrument and cites its last event."""
    s = seen[k]
    last = ask.seen_at == s[0] and ask.kind == s[1] and ask.number == s[2] and ask.interval_ns == s[3]
    return ask.instrument == k and last


@kernel
def apply_answers(ask_at: int, now: int, quiet_until: int, asked: int, record: Record, state: Arrays) -> int:
    """Apply the answers to the questions of the boundary `ask_at`; the first of them has index `asked`.

    Returns the index of the next question, or -1 with nothing changed. It returns -1 if the record does not
    contain exactly the questions that would be asked, if a vote leads to a trade, or if something happens before the
    last answer: the next row, observed at `now`, or what is due at `quiet_until`.
    """
    asks, foreseen, asked_at, asked_price, lapses, bias_ttl = record
    rows, seen, signals, heading = state.rows, state.seen, state.signals, state.heading
    r, a, last = rules_of(state.rules), asked, ask_at
    for k in range(len(rows)):
        if seen[k, 0] > asked_at[k]:
            ask = ask_of(asks, a)
            if ask.at != ask_at or ask.bias == REFUSED or not cites(ask, seen, k):
                return -1
            row = row_of(rows, k)
            if not shows(shown_now(row, asked_price[k]), shown_of(foreseen, a)):
                return -1
            if ask.bias != KEEP:
                signal, c = voted(ask.bias, ask.strong, signal_of(signals, k), r), row.closed
                cross, at = rule_side(c.bars, c.ema_fast, c.ema_slow, signal, r), side_of(heading[k], signal)
                if proposed(cross, at, c.bars, signal.spent, signal, r) != at:
                    return -1
            last, a = max(last, ask.last_at), a + 1
    if asks[a, 0] == ask_at or last > now or last >= quiet_until:
        return -1
    for b in range(asked, a):
        ask = ask_of(asks, b)
        k = ask.instrument
        asked_at[k], asked_price[k] = seen[k, 0], rows[k, 0]
        if ask.bias != KEEP:
            store_vote(signals, k, voted(ask.bias, ask.strong, signal_of(signals, k), r))
            lapses[k] = ask.settled_at + bias_ttl
    return a
