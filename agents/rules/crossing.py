"""Which side to be on: follow the rule, by default the crossing of two averages, within what the vote allows."""

from __future__ import annotations

from quorum.agents.frame import Floats, Ints
from quorum.agents.rules.kernels import in_place, inlined
from quorum.agents.rules.records import (
    ADVISORY,
    BUY,
    EMA_CROSS,
    HOLD,
    NEW_TARGET,
    NO_BIAS,
    NO_RULE,
    OVERRIDE,
    OWN_RULE,
    SELL,
    STAY_OUT,
    Row,
    Rules,
    Signal,
    Terms,
    row_of,
    rules_of,
    signal_of,
    store_vote,
)
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import ConsensusReached

_BIAS = {"BUY": BUY, "SELL": SELL, "HOLD": HOLD}


def bias_of(vote: ConsensusReached, book: Book) -> tuple[int, int]:
    """Return a vote as the kernels read it: its direction, and 1 if it is confident enough for mode `override`."""
    return _BIAS[vote.action], int(vote.confidence >= book.strategy.override_confidence)


@inlined
def rule_side(bars: float, ema_fast: float, ema_slow: float, signal: Signal, rules: Rules) -> int:
    """Return the rule's direction. That of the EMA cross is 1 if the fast EMA is above the slow one, -1 if below."""
    if rules.kind != EMA_CROSS:
        return signal.wanted
    if bars < rules.slow_bars:
        return 0
    if ema_fast > ema_slow:
        return 1
    return -1 if ema_fast < ema_slow else 0


@inlined
def target_of(cross: int, at: int, signal: Signal, rules: Rules) -> int:
    """Return the side (1 long, -1 short, 0 flat) that rule and vote call for while the book is on side `at`."""
    bias = signal.bias
    if signal.killed == 1:
        return 0
    if signal.manual == 1:
        return at
    target, overrides = at, rules.mode == OVERRIDE and signal.strong == 1
    if rules.mode == ADVISORY:
        if cross not in (0, at):
            target = 0 if cross in (STAY_OUT, -bias) else cross
    elif bias == HOLD:
        target = 0 if rules.hold_exits == 1 else at
    elif bias != NO_BIAS:
        if rules.kind == NO_RULE or overrides or cross == bias:
            target = bias
        elif at == -bias:
            target = 0
    if rules.kind == OWN_RULE and cross not in (0, target) and not (overrides and bias == target):
        return 0  # the exit of a user's rule waits for no vote
    return 0 if target < 0 and signal.shortable == 0 else target


@inlined
def still_spent(cross: int, spent: int, rules: Rules) -> int:
    """Return the side that is still spent: in mode `advisory` until the rule turns, else until a new vote."""
    return 0 if rules.mode == ADVISORY and cross == -spent else spent


@inlined
def side_of(heading: int, signal: Signal) -> int:
    """Return the side that the book is on, is trading to, or has asked a person to confirm."""
    return signal.asked if signal.asked != 0 else heading


@inlined
def proposed(cross: int, at: int, bars: float, spent: int, signal: Signal, rules: Rules) -> int:
    """Return the side to propose, or `at` if there is nothing to propose.

    A side that is spent, or that may not be retried yet, is not entered. A position on the opposite side is still
    closed.
    """
    target = target_of(cross, at, signal, rules)
    is_cold = rules.kind == OWN_RULE and bars < rules.slow_bars  # the book's ATR would give a useless stop
    if target not in (0, at) and (target == spent or bars < signal.retry_at or is_cold):
        return 0 if at == -target else at
    return target


@inlined
def decide(row: Row, spent: int, terms: Terms) -> tuple[int, int]:
    """Return the side that is still spent, and NEW_TARGET if another position is called for, else 0."""
    if row.closes == 0.0:
        return spent, 0
    c = row.closed
    cross = rule_side(c.bars, c.ema_fast, c.ema_slow, terms.signal, terms.rules)
    spent = still_spent(cross, spent, terms.rules)
    at = side_of(terms.heading, terms.signal)
    return spent, NEW_TARGET if proposed(cross, at, c.bars, spent, terms.signal, terms.rules) != at else 0


@inlined
def voted(bias: int, strong: int, signal: Signal, rules: Rules) -> Signal:
    """Apply a vote to a signal. Except in mode `advisory`, a new vote allows a spent side to be entered again."""
    spent = signal.spent if rules.mode == ADVISORY else 0
    return Signal(
        bias,
        strong,
        spent,
        signal.retry_at,
        signal.asked,
        signal.shortable,
        signal.killed,
        signal.wanted,
        signal.manual,
    )


@in_place
def called_for(k: int, rows: Floats, signals: Ints, heading: Ints, rules: Ints) -> tuple[int, int, int]:
    """Return the direction of an instrument's rule, the side that the book is on, and the side to propose."""
    c, r, signal = row_of(rows, k).closed, rules_of(rules), signal_of(signals, k)
    cross, at = rule_side(c.bars, c.ema_fast, c.ema_slow, signal, r), side_of(heading[k], signal)
    return cross, at, proposed(cross, at, c.bars, signal.spent, signal, r)


@in_place
def would_keep(k: int, side: int, rows: Floats, signals: Ints, rules: Ints) -> bool:
    """Return whether rule and vote would leave a position on this side open."""
    c, r, signal = row_of(rows, k).closed, rules_of(rules), signal_of(signals, k)
    return target_of(rule_side(c.bars, c.ema_fast, c.ema_slow, signal, r), side, signal, r) == side


@in_place
def apply_vote(k: int, bias: int, strong: int, signals: Ints, rules: Ints) -> None:
    """Apply a vote to an instrument's signal."""
    store_vote(signals, k, voted(bias, strong, signal_of(signals, k), rules_of(rules)))


def rule_reasons(book: Book) -> dict[int, str]:
    """Return a description of what the rule sees for each direction in which it may point."""
    settings, sides = book.features, {1: "above", -1: "below", 0: "not yet known against"}
    if book.strategy.rule == "none":
        return dict.fromkeys(sides, "the book has no rule")
    if book.strategy.rule != "ema_cross":
        return {0: "the rule has not answered yet"}
    return {cross: f"EMA {settings.ema_fast} {side} EMA {settings.ema_slow}" for cross, side in sides.items()}
