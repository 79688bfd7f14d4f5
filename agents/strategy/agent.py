"""Turns signals into targets: the vote sets the direction, a rule picks the moment.

In mode `consensus`, the book enters when both agree and exits when the vote turns. Mode `override` also acts at once on
a very confident vote. Mode `advisory` follows the rule, and the vote can veto an entry.
"""

from __future__ import annotations

from itertools import pairwise
from math import inf, isnan, nan

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.frame import Floats
from quorum.agents.common.indicators import ema_side
from quorum.agents.common.levels import atr_distance, entry_price, nearest_stop, on_side
from quorum.agents.common.money import FINEST_TICK, plain
from quorum.agents.common.position import sign
from quorum.agents.common.records import ATR, BARS, EMA_FAST, EMA_SLOW, PRICE
from quorum.agents.common.snapshot import NEVER, Reindex
from quorum.agents.series.evaluate import Runtime
from quorum.agents.series.graph import Graph, Wanted
from quorum.agents.series.loading import graph_of, printable, rule_in
from quorum.agents.series.portfolio import Allocation, PortfolioDefinition
from quorum.agents.state.agent import Agent
from quorum.agents.state.market import bars_needed
from quorum.agents.state.strategy import (
    ANY_SIDE,
    GO,
    KEEP,
    Answers,
    Carried,
    ExitsState,
    Ladder,
    LaddersState,
    ModelAnswer,
    ModelState,
    RuleState,
    Signal,
    StrategyState,
    Target,
)
from quorum.agents.state.view import View
from quorum.agents.strategy.runner import RuleRunner
from quorum.agents.strategy.timetable import Timetable
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.exits import EXITS
from quorum.schemas.book.model import model_of, model_sha256
from quorum.schemas.events.decisions import ConsensusReached, PositionWanted, RuleFailed, TradeProposed
from quorum.schemas.events.decisions import Target as TargetName
from quorum.schemas.events.parts import SIDES
from quorum.schemas.fields import MIN_PRICE

NO_LEVEL = (0.0, inf)
"""A row of `ExitsState.levels` that no price reaches."""
_NO_TERMS = Wanted(1.0)
_NAME_OF: dict[int, TargetName] = {1: "long", -1: "short", 0: "flat"}


class Strategy(Agent[StrategyState]):
    """States what the book should hold."""

    name = "strategy"

    def __init__(self, view: View, runtime: Runtime) -> None:
        """Load the book's rule, if it has one. Raises BookError if its file may not run, or does not fit the book."""
        book, n = view.book, len(view.instruments)
        settings, model = book.strategy, model_of(book)
        digest, answers = model_sha256(book, model) if model else "", [ModelAnswer() for _ in range(n)]
        state = StrategyState(
            signals=[Signal() for _ in range(n)],
            rule=RuleState(sides=[None] * n, reasons=[""] * n, ends_at=[NEVER] * n),
            model=ModelState(sides=[None] * n, reasons=[""] * n, model_sha256=digest, answers=answers),
            exits=ExitsState(positions={}, levels=np.full((n, 2), NO_LEVEL)),
            ladders=LaddersState(of=[Ladder() for _ in range(n)]),
        )
        super().__init__(view, state)
        code = None if isinstance(settings.rule, str) else settings.rule
        self.file = code.file if code else ""
        """Name of the strategy file with the rule or the model; empty if the book has none."""
        self.has_model = model is not None
        self.has_futures = any(each.expiry for each in book.instruments)
        self.successors = [self.index_of[each.roll_to] for each in book.instruments if each.roll_to]
        """The futures that others are rolled into."""
        self.runner: RuleRunner | None = None
        """Evaluates the rule of that file. A model runs elsewhere."""
        self.portfolio: tuple[Allocation | None, Timetable] | None = None
        """The `@portfolio` of that file (None if voters give weights) and its times. `runner` computes its inputs."""
        if book.votes_on_weights:
            self.portfolio = None, Timetable(view, "month", 1)
        if code and not model:
            graph = graph_of(book, code, runtime.load(code))
            self.runner = RuleRunner(graph, runtime.evaluator(graph), view)
            if isinstance(root := rule_in(code, runtime.load(code)), PortfolioDefinition):
                self.portfolio = Allocation(book, root, graph), Timetable(view, root.unit, root.count)
        self.ema_bars = bars_needed(book) if settings.rule == "ema_cross" else NEVER
        """Number of closed bars from which the EMA cross takes a side; NEVER if it is not the book's rule."""
        self.entry_bars = bars_needed(book) if code and (settings.stop_atr or settings.target_atr) else 0
        """Number of bars that must close before an entry. Until then, the book's ATR would give a useless stop."""
        self.wake = np.full((n, 2), (NEVER, 0), np.int64)
        """For the scan, by instrument: the number of closed bars at which to decide, and the EMA cross's side."""
        self.exits_in_use = book.exits.in_use
        self.exits_plan_ahead = all(EXITS[setting].plans_ahead for setting in self.exits_in_use)
        """Whether the scan may skip the prices that reach none of a position's moves."""
        self.shortable = [any(book.instruments[k].shortable for k in listings) for listings in view.listings]

    # Targets

    def target(self, k: int, wanted: int = 0) -> Target:
        """Return the sides that rule and vote allow in the `k`-th instrument, before any constraint.

        If `wanted` is not 0, it replaces the rule's side.
        """
        if self.portfolio or self.view.is_left_alone(k):
            return ANY_SIDE
        settings, rule = self.book.strategy, wanted or self.rule_side(k)
        vote = self.state.votes.get(self.view.instruments[k])
        voted = None if vote is None else SIDES[vote.action]
        if settings.mode == "advisory":
            target = ANY_SIDE if rule is None else KEEP[rule] if voted == -rule else GO[rule]
        elif vote and voted and settings.mode == "override" and vote.confidence >= settings.override_confidence:
            target = GO[voted]
        else:
            if voted:
                target = GO[voted] if settings.rule == "none" or rule == voted else KEEP[voted]
            else:
                target = GO[0] if vote and settings.hold_exits else ANY_SIDE
            if self.file and rule is not None:
                target = target.within(KEEP[rule])  # the exit of a user's rule waits for no vote
        return target if self.shortable[k] else target.within(KEEP[1])

    def rule_side(self, k: int) -> int | None:
        """Return the side that the book's rule or model wants, or None if it does not know."""
        if self.file:
            return self.answers.sides[k]
        if self.ema_bars == NEVER:
            return None
        item = self.view.market.rows.item
        return ema_side.plain(item(k, BARS), item(k, EMA_FAST), item(k, EMA_SLOW), self.ema_bars) or None

    @property
    def answers(self) -> Answers:
        """What the rule or the model of the strategy file wants."""
        return self.state.rule if self.runner else self.state.model

    def _opening(self, k: int, side: int) -> Wanted:
        """Return the terms on which the strategy file opens a position on a side."""
        ladder = self.state.ladders.of[k]
        if not (self.answers.sides[k] and (rung := ladder.first(side))):
            return _NO_TERMS
        return rung.want.over(ladder.levels) if ladder.levels else rung.want

    def turn(self, cause: Event, k: int, position: float, why: str) -> PositionWanted:
        """Record and announce that the strategy file wants another side."""
        key, side = self.view.instruments[k], sign(position)
        reason = printable(f"{self.file} wants {_NAME_OF[side]}{f': {why}' if why else ''}")
        self.answers.sides[k], self.answers.reasons[k] = side, reason
        self.state.signals[k].freed = self.state.signals[k].turned_from = None
        if self.has_futures:
            self.state.signals[k].turned_at = self.view.priced_at(k)
        return self.emit(PositionWanted, cause, key, instrument=key, position=position, reason=reason)

    def fail(self, cause: Event, error: str) -> RuleFailed:
        """Forget what the strategy file wants, and announce that it has failed."""
        self.answers.has_failed, self.answers.sides = True, [None] * len(self.view.instruments)
        self.view.changed.update(self.index_of.values())
        return self.emit(RuleFailed, cause, file=self.file, error=error)

    def lock(self, k: int, side: int) -> None:
        """Do not enter this side again before a new signal. 0 lifts the lock."""
        self.state.signals[k].locked = side
        self.view.changed.add(k)

    # Proposals

    def proposal(self, k: int, side: int, reason: str, terms: Wanted | None = None) -> TradeProposed:
        """Draft the proposal of a side, with the stop and the take-profit that rule, vote and settings give it.

        The rule's `terms` are by default those on which it opens that side.
        """
        settings, instrument = self.book.strategy, self.book.instruments[k]
        vote, row = self.state.votes.get(instrument.id), self.view.market.rows[k]
        backing = vote if vote is not None and side and SIDES[vote.action] == side else None
        price = row.item(PRICE) or float(instrument.tick_size or FINEST_TICK)  # a fill may precede any price
        atr = row.item(ATR)
        draft = TradeProposed(
            id="",
            key=instrument.id,
            occurred_at=0,
            observed_at=0,
            instrument=instrument.id,
            mode=settings.mode,
            target=_NAME_OF[side],
            conviction=_conviction_of(self.book, backing),
            confidence=backing.confidence if backing and backing.size_hint is not None else None,
            price=price,
            reason=reason,
            consensus=vote.id if vote is not None else "",
        )
        signal = self.state.signals[k]
        signal.proposed, signal.is_partial = side, False
        if not side:
            return draft
        if carried := signal.carried_on(side):
            return self._rolled(draft, k, carried, atr_distance(settings.stop_atr, atr, price))
        terms = terms or (self._opening(k, side) if self.file else _NO_TERMS)
        signal.is_partial = abs(terms.position) < 1.0
        if terms is _NO_TERMS and not backing and settings.stop_atr is None and settings.target_atr is None:
            return draft
        stop, target = (backing.stop_price, backing.target_price) if backing else (None, None)
        own, fill = atr_distance(settings.stop_atr, atr, price), entry_price(price, terms.limit, side, terms.trigger)
        stop = nearest_stop(stop, max(terms.stop, 0.0), own, fill, side)
        target = max(terms.target, 0.0) or on_side(target, fill if terms.trigger else price, side)
        draft = replace(
            draft,
            stop_price=stop,
            target_price=target,
            stop_distance=own if stop is None else None,
            target_distance=atr_distance(settings.target_atr, atr, price) if target is None else None,
            limit_price=terms.limit or None,
            fraction=abs(terms.position) if signal.is_partial else None,
            trigger_price=terms.trigger or None,
        )
        return _with_percents(draft, terms, fill, side) if terms.has_levels else draft

    def _rolled(self, draft: TradeProposed, k: int, carried: Carried, own: float | None) -> TradeProposed:
        """Return the proposal that opens a rolled position again, at the market, with the rule's newest prices.

        The book's `own` distance counts only if it has no stop. No level lies below one tick.
        """
        position, ladder = carried.position, self.state.ladders.of[k]
        tick = float(self.book.instruments[k].tick_size or FINEST_TICK)
        side, newer = position.side, ladder.new_levels or _NO_TERMS
        stop = max(float(position.stop), side * newer.stop if newer.stop > 0.0 else -inf)
        target = newer.target or (max(float(position.target_price), tick) if position.target_price else 0.0)
        return replace(
            draft,
            reason=next((f"roll from {x.id}" for x in self.book.instruments if x.roll_to == draft.key), draft.reason),
            max_quantity=plain(carried.wanted_by(ladder)[1]),
            is_sized=True,
            stop_price=max(side * stop, tick) if stop > -inf else None,
            stop_distance=None if stop > -inf else own,
            target_price=target if target > 0.0 else None,
        )

    def reason(self, k: int) -> str:
        """Describe the rule and the vote in words."""
        side, vote, settings = self.rule_side(k), self.state.votes.get(self.view.instruments[k]), self.book.features
        if self.file:
            rule = "the rule has not answered yet" if side is None else self.answers.reasons[k]
        elif self.ema_bars == NEVER:
            rule = "the book has no rule"
        else:
            place = "not yet known against" if side is None else "above" if side > 0 else "below"
            rule = f"EMA {settings.ema_fast} {place} EMA {settings.ema_slow}"
        return (
            rule
            if vote is None
            else f"{vote.agree} of {vote.of} models say {vote.action} ({vote.confidence:.2f}); {rule}"
        )

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the state. Processors differ in the sign of a NaN, and compilers in that of a zero."""
        if self.runner:
            parts = _parts(self.runner.graph, *self.runner.rewind())
            self.state.rule.series = {key: np.where(np.isnan(part), nan, part + 0.0) for key, part in parts.items()}
        return super().snapshot()

    def restored(self, reindex: Reindex) -> None:
        """Keep every series that the rule still uses, so that an edit does not make it warm up again."""
        if runner := self.runner:
            state, values, forming = self.state.rule, runner.graph.initial(), runner.graph.nothing_forming()
            for key, part in _parts(runner.graph, values, forming).items():
                if key in state.series:
                    reindex.rows(state.series[key], part)
            runner.restart(values, forming)
            runner.use_shares(state.shares, self.index_of)
            lasts = values[:, runner.graph.offsets[-2]].tolist()
            state.sides = [None if isnan(last) else side for last, side in zip(lasts, state.sides, strict=True)]
            state.due = min(state.ends_at)


def _with_percents(draft: TradeProposed, terms: Wanted, fill: float, side: int) -> TradeProposed:
    """Return a proposal with the rule's levels in percent of the fill, unless another stop is nearer."""
    if percent := min((each for each in (terms.stop_pct, terms.trail_pct) if each > 0.0), default=0.0):
        distance = max(abs(fill) * percent / 100, MIN_PRICE)
        if distance < (side * (fill - draft.stop_price) if draft.stop_price else draft.stop_distance or inf):
            draft = replace(draft, stop_price=None, stop_distance=distance, stop_pct=percent)
    if terms.target_pct:
        distance = max(abs(fill) * terms.target_pct / 100, MIN_PRICE)
        draft = replace(draft, target_price=None, target_distance=distance, target_pct=terms.target_pct)
    return replace(draft, target_price=None, target_distance=None) if terms.target < 0.0 else draft


def _parts(graph: Graph, values: Floats, forming: Floats) -> dict[str, Floats]:
    """Return views of the state's parts, by their keys."""
    waiting = "routed" if graph.leads and not graph.in_step else f"in step {graph.in_step}"
    stages = [f"bars {graph.timeframes[0]}", waiting, *map(str, graph.timeframes[1:])]
    stages += (f"series {name}" for name, _ in graph.series)
    nodes = (values[:, lo:hi] for lo, hi in pairwise(graph.offsets))
    return dict(zip((*graph.keys, *stages), (*nodes, *forming), strict=True))


def _conviction_of(book: Book, vote: ConsensusReached | None) -> float:
    """Return 1 if no models are asked, 0.5 without a vote, else the vote's confidence times its size hint."""
    if not book.analysts.models:
        return 1.0
    if vote is None:
        return 0.5
    return vote.confidence * (vote.size_hint if vote.size_hint is not None else 1.0)
