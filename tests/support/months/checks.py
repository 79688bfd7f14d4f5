"""Holds a month against the promise. It takes no goal, position or reason from the desk.

Positions, stops and fills are the venue's. Goals are worked out here, from the bars or votes in the log, and those are
compared with the market's true bars and the backtest's votes. Trouble explains a difference only if it fits in
instrument and time.
"""

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import accumulate, groupby, pairwise
from typing import NamedTuple
from unittest.mock import patch

from quorum.agents.goals.missed import MISSED
from quorum.replay.warm_up import Past
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN, NS_PER_S
from quorum.schemas.events.accounting import PositionChanged
from quorum.schemas.events.decisions import ConsensusReached
from quorum.schemas.events.market import BarClosed
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import PricePart, QuestionAsked
from quorum.schemas.topics import JOURNAL, TOPIC_OF
from quorum.schemas.venue import TradeReport
from quorum.streams.transports.embedded.log import EmbeddedLog
from tests.support.cli.commands import quorum
from tests.support.months.books import (
    GAIN_BARS,
    HELD,
    NAME,
    NEWS_POLL_NS,
    NEWS_WINDOW_NS,
    ORDER_PCT,
    TRAIL_PCT,
    TREND_BARS,
    WEIGHT,
)
from tests.support.months.markets import Market, utc
from tests.support.months.run import SETTLED_NS, Month, Sample
from tests.support.months.trouble import Kind, Trouble
from tests.support.months.world import LISTED_NS

PROMPT_NS = 10 * NS_PER_S
"""Longest time from a signal, or the next open, to its fill if nothing is wrong."""
VOTE_NS = 10 * NS_PER_MIN
"""A vote's deadline. A late question takes the place of one that falls due within it."""
STOP_SLACK = 0.011
"""A tick, for rounding."""
DOWNTIMES: tuple[Kind, ...] = ("restart", "kill -9", "suspend")
OUTAGES: tuple[Kind, ...] = (*DOWNTIMES, "429", "503")
"""Trouble in which no order reaches the venue."""
BLOCKING: tuple[Kind, ...] = (*OUTAGES, "late candle", "missing candle")
"""Trouble in which the book cannot act on a signal."""
Closes = Mapping[str, Mapping[int, float]]
"""By instrument, and by the bar's end in order."""


class Finding(NamedTuple):
    """A difference from the backtest. Without a cause, it is a broken promise."""

    at: int
    instrument: str
    what: str
    cause: str = ""
    evidence: str = ""

    def __str__(self) -> str:
        return f"{utc(self.at):%F %T} {self.instrument} {self.what}: {self.cause or 'UNEXPLAINED'} ({self.evidence})"


class Goal(NamedTuple):
    """A side that the strategy has wanted since a time."""

    since: int
    side: int


def _sign(number: float) -> int:
    return (number > 0) - (number < 0)


def _at(goals: Sequence[Goal], at: int) -> Goal:
    return next((each for each in reversed(goals) if each.since <= at), Goal(0, 0))


def goals_of(book: str, market: Market, closes: Closes, votes: Sequence[ConsensusReached], name: str) -> list[Goal]:
    """Return each change of the side that a book wants in an instrument."""

    def gain(instrument: str, end: int, bars: int) -> float:
        prices = closes[instrument]
        first, *_, last = [each for each in prices if each <= end][-bars - 1 :]
        worth = {x: prices[x] * market.shares(instrument, x) * market.reinvested(instrument, x) for x in (first, last)}
        return worth[last] / worth[first] - 1

    ends = [bar.end for bar in market.grid]
    if book == "news":
        sides = [
            Goal(x.observed_at // NS_PER_S * NS_PER_S, 1 if x.action == "BUY" else -1)
            for x in votes
            if x.action != "HOLD"
        ]
    elif book == "perpetuals":
        sides = [Goal(end, 1 if gain(name, end, TREND_BARS) > 0 else -1) for end in ends if end in closes[name]]
    else:
        ranked = {end: sorted((-gain(each, end, GAIN_BARS), each) for each in closes) for end in ends}
        sides = [Goal(end, int(any(each == name for _, each in ranked[end][:HELD]))) for end in ends]
    return [next(run) for _, run in groupby(sides, lambda each: each.side)]


class Evidence:
    """The backtest, the audit and the inputs of a month that has run."""

    def __init__(self, month: Month) -> None:
        self.month = month
        self.market = month.market
        folder = month.folder
        self.market.write_archive(folder / "archive")
        period = "--archive", folder / "archive", "--from", f"{utc(self.market.grid[0].closes - NS_PER_S):%FT%T}"
        # A new live book has no lead-in, so neither has the backtest that it is compared with.
        starts_flat = patch("quorum.replay.run.Past", lambda *given, **_: Past(*given, leads_in=False))
        with patch.dict(os.environ, month.environment), starts_flat:
            self._results = {
                "backtest": quorum("replay", folder / "book.yaml", *period, "--out", folder / "backtest"),
                "export": quorum("books", "export", NAME, "--out", folder / "live"),
                "audit": quorum("audit", folder / "live"),
            }
        assert not self._results["backtest"].code, self._results["backtest"].err
        backtest = RunDir(folder / "backtest")
        log = EmbeddedLog(folder / "paper" / NAME)
        signals = TOPIC_OF[ConsensusReached]
        portfolio = TOPIC_OF[PositionChanged]
        self.backtest = list(backtest.events(portfolio, PositionChanged))
        self.backtest_votes = list(backtest.events(signals, ConsensusReached))
        self.votes = [each for each in log.events(signals, NAME) if isinstance(each, ConsensusReached)]
        self.booked = {x.instrument: x.quantity for x in log.events(portfolio, NAME) if isinstance(x, PositionChanged)}
        asked = (each for each in log.events(TOPIC_OF[QuestionAsked], NAME) if isinstance(each, QuestionAsked))
        self.prices_asked = [part.observed_at for each in asked for part in each.prompt if isinstance(part, PricePart)]
        inputs = list(log.events(JOURNAL, NAME))
        self.headlines = {each.occurred_at: each.observed_at for each in inputs if isinstance(each, NewsPublished)}
        self.bars = {(x.key, x.occurred_at): x for x in inputs if isinstance(x, BarClosed)}
        self.true = {name: {bar.end: bar.close for bar in bars} for name, bars in self.market.bars.items()}
        self.received = {
            name: {end: close for end, close in closes.items() if end < self.market.start}
            | {end: bar.close for (key, end), bar in self.bars.items() if key == name}
            for name, closes in self.true.items()
        }

    def findings(self) -> list[Finding]:
        """Return all differences. One that lasts counts once."""
        failed = [Finding(0, "", f"failed {name}", evidence=x.err) for name, x in self._results.items() if x.code]
        return sorted([*failed, *(each for name in self.true for each in _Instrument(self, name).findings())])

    def blocking(self, name: str, since: int, until: int, kinds: Collection[Kind] = BLOCKING) -> Trouble | None:
        """Return the first of some troubles that together have left the book no time to act in a span."""
        first = None
        reached = since + PROMPT_NS
        for each in sorted(self.month.troubles):
            end = each.end + SETTLED_NS
            if each.kind == "missing candle" and not self.market.has_stocks:  # it shows only when the next one is final
                end += next(bar.end for bar in self.market.grid if bar.end > each.start) - each.start
            if each.instrument not in ("", name):  # the other instruments wait for it, but not for long
                end = min(end, each.start + 2 * NS_PER_MIN)
            if each.start <= reached and since < end and each.kind in kinds:
                first = first or each
                reached = max(reached, self.tradable(end) + PROMPT_NS)
        return first if reached >= until else None

    def tradable(self, at: int) -> int:
        """Return the first time from `at` on at which the market is open."""
        return next((max(at, bar.opens) for bar in self.market.grid if at < bar.closes), self.market.end)


class _Instrument:
    def __init__(self, evidence: Evidence, name: str) -> None:
        self._all = evidence
        self._name = name
        self._month = evidence.month
        self._market = evidence.market
        self._goals = goals_of(self._month.book, self._market, evidence.received, evidence.votes, name)
        self._true_goals = goals_of(self._month.book, self._market, evidence.true, evidence.backtest_votes, name)
        fills = [each for each in self._month.world.engine.fills if each.instrument == name]
        held = accumulate(_side(x) * float(x.quantity) / self._market.shares(name, x.at) for x in fills)
        self._fills = [(fill, _sign(round(after, 6))) for fill, after in zip(fills, held, strict=True)]
        """Each with the side of the position after it."""

    def findings(self) -> Iterator[Finding]:
        samples = self._month.samples[self._name]
        ends = {x.closes - NS_PER_S: x.end for x in self._market.grid}
        for found in (
            map(self._goal_is_reached, samples),
            map(self._stop_rests, samples),
            (self._side_is_backtests(each, ends[each.at]) for each in samples if each.at in ends),
        ):
            yield from filter(None, (next(run) for _, run in groupby(found, lambda x: x and (x.what, x.cause))))
        yield from self._bars_are_true()
        yield from self._missed_headlines_arrive()
        yield from self._voter_is_asked()
        yield from self._entries_are_prompt()
        yield from self._fills_follow_goals()
        if (booked := self._all.booked.get(self._name, 0)) != self._month.world.engine.position(self._name):
            yield self._broken(self._market.end, "wrong accounts", f"the book believes that it holds {booked}")

    def _broken(self, at: int, what: str, evidence: str) -> Finding:
        return Finding(at, self._name, what, evidence=evidence)

    def _blame(self, at: int, what: str, trouble: Trouble | None, otherwise: str) -> Finding:
        return Finding(at, self._name, what, trouble.kind if trouble else "", str(trouble or otherwise))

    def _held_up(self, goal: Goal, until: int) -> Trouble | None:
        return self._all.blocking(self._name, self._all.tradable(goal.since), until)

    # The book against its goals

    def _goal_is_reached(self, sample: Sample) -> Finding | None:
        goal = _at(self._goals, sample.at)
        side = _sign(sample.quantity)
        wanted = 0 if self._stopped_at(goal, sample.at) else goal.side
        if side == wanted or self._held_up(goal, sample.at):
            return self._size_fits(sample)
        return self._broken(
            sample.at, "goal not reached", f"holds {sample.quantity}, wants {wanted} since {utc(goal.since)}"
        )

    def _size_fits(self, sample: Sample) -> Finding | None:
        """Prices move after a position is sized, and a vote's size follows its confidence."""
        least, most = {"stocks": (0.85, 1.15), "perpetuals": (0.6, 1.4), "news": (0, 1.4)}[self._month.book]
        share = abs(sample.weight) / (WEIGHT if self._market.has_stocks else ORDER_PCT / 100)
        if not share or least < share < most:
            return None
        return self._broken(sample.at, "wrong size", f"{sample.weight:.1%} of equity")

    def _entry(self, at: int) -> TradeReport:
        return next(fill for fill, after in reversed(self._fills) if fill.at <= at and after)

    def _stop(self, entry: TradeReport, at: int) -> float:
        """Return where a position's stop belongs at a time: behind the best of its fill and the closes since."""
        closes = (close for end, close in self._all.received[self._name].items() if entry.at <= end <= at)
        best = (max if _side(entry) > 0 else min)([float(entry.price), *closes])
        return best * (1 - _side(entry) * TRAIL_PCT / 100)

    def _is_stop(self, fill: TradeReport) -> bool:
        if self._month.book != "perpetuals":
            return False
        return _side(fill) * (float(fill.price) - self._stop(self._entry(fill.at - 1), fill.at)) > -STOP_SLACK

    def _stopped_at(self, goal: Goal, until: int) -> int:
        exits = (x for x, after in self._fills if not after and goal.since <= x.at <= until and _side(x) != goal.side)
        return next((each.at for each in exits if self._is_stop(each)), 0)

    def _stop_rests(self, sample: Sample) -> Finding | None:
        if self._month.book != "perpetuals" or not sample.quantity:
            return self._broken(sample.at, "stray stop", str(sample.stops)) if sample.stops else None
        entry = self._entry(sample.at)
        due = self._stop(entry, sample.at)
        if len(sample.stops) == 1 and abs(sample.stops[0] - due) < STOP_SLACK:
            return None
        moments = entry.at, *(end for end in self._all.received[self._name] if end > entry.at)
        since = next(at for at in moments if self._stop(entry, at) == due or not sample.stops)
        trouble = self._all.blocking(self._name, since, sample.at, BLOCKING if sample.stops else OUTAGES)
        what = "stop trails late" if sample.stops else "no stop yet"
        return self._blame(sample.at, what, trouble, f"{sample.stops} instead of {due:.2f}")

    def _fills_follow_goals(self) -> Iterator[Finding]:
        """No trade may follow a goal that is out of date."""
        for fill, after in self._fills:
            goal = _at(self._goals, fill.at)
            is_wanted = after == goal.side or (not after and (_side(fill) != -goal.side or self._is_stop(fill)))
            if not is_wanted:  # an order may have waited at the venue, or the newest candle may be late
                placed_at = self._month.world.engine.orders[int(fill.venue_order)].at
                trouble = self._all.blocking(self._name, goal.since, fill.at)
                trouble = trouble if trouble and (trouble.instrument or placed_at <= trouble.start) else None
                yield self._blame(fill.at, "trade on an old goal", trouble, f"{fill.side}, but wants {goal.side}")

    def _entries_are_prompt(self) -> Iterator[Finding]:
        untils = [*(each.since for each in self._goals[1:]), self._market.end]
        for goal, until in zip(self._goals, untils, strict=False):
            due = self._all.tradable(goal.since)
            before = next((after for fill, after in reversed(self._fills) if fill.at < goal.since), 0)
            at = next((x.at for x, after in self._fills if goal.since <= x.at < until and after == goal.side), 0)
            if before == goal.side or due + PROMPT_NS >= (at or until):
                continue
            last = max(min(until, bar.closes) for bar in self._market.grid if bar.opens < until)
            what = f"{'late' if at else 'missed'} {'entry' if goal.side else 'exit'}"
            yield self._blame(due, what, self._held_up(goal, at or last), f"until {utc(at or until)}")
            if what == "missed entry" and until < self._market.end and not self._is_alerted(due, until):
                yield self._broken(due, "no alert", "for a missed entry")

    def _is_alerted(self, since: int, until: int) -> bool:
        """Return whether an alert came by the time that the book had recovered."""
        times = (at for at, x in self._month.world.alerts if MISSED in x["text"] and self._name in x["text"])
        until = self._all.tradable(until)
        return any(
            since <= at <= until + SETTLED_NS or (at > until and self._all.blocking(self._name, until, at))
            for at in times
        )

    # The book against its backtest

    def _bars_are_true(self) -> Iterator[Finding]:
        for end in (bar.end for bar in self._market.grid[:-1]):
            got = self._all.received[self._name].get(end)
            if got != self._all.true[self._name][end] and not self._spoiled(self._name, end):
                yield self._broken(end, "wrong bar", f"its close is {got}")

    def _missed_headlines_arrive(self) -> Iterator[Finding]:
        """Require that the book reads the headlines of a downtime afterwards, if the wire still lists them."""
        downtimes = [each for each in self._month.troubles if each.kind in DOWNTIMES]
        for each in self._market.headlines:
            if any(x.start <= each.at < x.end for x in downtimes):
                until = self._all.headlines.get(each.at, min(each.at + LISTED_NS, self._market.end))
                if not self._all.blocking(self._name, each.at, until, DOWNTIMES):
                    yield self._broken(each.at, "headline not caught up", repr(each.title))

    def _voter_is_asked(self) -> Iterator[Finding]:
        """Require a vote on each bar's close, unless trouble lasts until the next vote is less than a deadline away."""
        if self._month.book != "news":
            return
        for before, bar in pairwise(self._market.grid[1:]):
            if self._has_voted_on(bar.start - PROMPT_NS, bar.end - PROMPT_NS):
                continue
            trouble = self._all.blocking(self._name, bar.start, bar.end - VOTE_NS)

            # A vote that trouble has put off until just before this one takes its place.
            if not trouble and self._has_voted_on(bar.start - VOTE_NS, bar.start):
                trouble = self._all.blocking(self._name, before.start, bar.start - VOTE_NS)
            yield self._blame(bar.start, "no vote at a fresh price", trouble, "")

    def _has_voted_on(self, since: int, until: int) -> bool:
        """Return whether a question has shown the voter a price from a span."""
        return any(since <= at < until for at in self._all.prices_asked)

    def _spoiled(self, name: str, end: int) -> Trouble | None:
        """Return the trouble for which the book never got a candle, or got its first version."""
        bar = self._all.bars.get((name, end))
        own = (each for each in self._month.troubles if (each.instrument, each.start) == (name, end))
        if not bar:
            return next((each for each in own if each.kind == "missing candle"), None)

        # The first version closes at its open.
        if bar.close != next(each.open for each in self._market.bars[name] if each.end == end):
            return None
        return next((x for x in own if x.kind == "revised candle" and bar.observed_at < x.end), None)

    def _side_is_backtests(self, sample: Sample, end: int) -> Finding | None:
        changes = (x for x in reversed(self._all.backtest) if x.instrument == self._name and x.observed_at <= end)
        theirs = next((_sign(float(each.quantity)) for each in changes), 0)
        ours = _sign(sample.quantity)
        if ours == theirs:
            return None
        at = sample.at
        sides = f"{ours} against {theirs}"
        goal = _at(self._goals, at)
        true_goal = _at(self._true_goals, at)
        if theirs not in (true_goal.side, 0):
            return self._broken(at, "wrong backtest", sides)
        if self._month.book == "news" and goal.side != true_goal.side:
            return self._other_vote(at)
        if goal.side != true_goal.side:
            return self._blame(at, "other side: other signal", self._other_signal(at), sides)
        if trouble := self._held_up(goal, at):
            return self._blame(at, "other side: cannot trade", trouble, sides)
        return self._blame(at, "other side: other stop", self._other_stop(goal, true_goal, at), sides)

    def _other_signal(self, at: int) -> Trouble | None:
        """Return the trouble with a candle that the signal at a time has read."""
        names, bars = (self._all.true, GAIN_BARS) if self._market.has_stocks else ([self._name], TREND_BARS)
        ends = [bar.end for bar in self._market.grid if bar.end <= at][-bars - 1 :]
        return next(filter(None, (self._spoiled(name, end) for name in names for end in ends)), None)

    def _other_stop(self, goal: Goal, true_goal: Goal, at: int) -> Trouble | None:
        """Return the trouble for which the position has another entry, or its stop has followed other closes."""
        if self._month.book != "perpetuals":
            return None
        if goal != true_goal:
            return self._other_signal(max(goal.since, true_goal.since) - 1)
        if not 0 <= self._entry(at).at - goal.since <= PROMPT_NS:
            return self._held_up(goal, goal.since) or self._all.blocking(self._name, goal.since - 1, goal.since)
        ends = [bar.end for bar in self._market.grid if goal.since < bar.end <= at]
        exits = (x.observed_at for x in self._all.backtest if x.instrument == self._name and not x.quantity)
        stopped_by = max((each for each in exits if each <= at + NS_PER_S), default=0)
        frozen = (self._all.blocking(self._name, end, end) for end in [x for x in ends if x < stopped_by][-1:])
        return next(filter(None, [*frozen, *(self._spoiled(self._name, end) for end in ends)]), None)

    def _other_vote(self, at: int) -> Finding:
        """Explain the newest vote for a side that only one of the two has."""
        votes = *self._all.votes, *self._all.backtest_votes
        asked = max(each.observed_at for each in votes if each.action != "HOLD" and each.observed_at <= at)
        if trouble := self._all.blocking(self._name, asked, asked):
            return self._blame(at, "other side: vote not on time", trouble, "")
        what = "other side: other headlines"
        seen = self._all.headlines
        off = [each for each in self._month.troubles if each.kind in DOWNTIMES]
        for each in self._market.headlines:
            got = seen.get(each.at, self._market.end)
            if got > each.at and any(0 <= asked - time < NEWS_WINDOW_NS for time in (each.at, got)):
                if trouble := next(
                    (x for x in off if x.start <= each.at + NEWS_POLL_NS and each.at < x.end + SETTLED_NS), None
                ):
                    return self._blame(at, what, trouble, "")
                if got - each.at <= NEWS_POLL_NS + PROMPT_NS:
                    return Finding(at, self._name, what, "polling of news", f"{each.title!r} came at {utc(got)}")
        return self._broken(at, what, f"the vote at {utc(asked)} differs")


def _side(fill: TradeReport) -> int:
    return 1 if fill.side == "buy" else -1
