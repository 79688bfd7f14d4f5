"""Scripted voters whose skill is known, in a league that is looked at after every close."""

import csv
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.random import Generator

from quorum.market.frame import Floats
from quorum.reports.league.calls import BILL, CALL, MOVE, MOVE_DAY, Rows
from quorum.reports.league.entrants import Entrant
from quorum.reports.league.skill import LEVEL, Gains, gains_of, parts_of
from quorum.reports.league.table import League, league_of
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.voting import AnalystSettings
from quorum.schemas.events.accounting import VOTE_NAME

DAYS = 250
STOCKS = 10
OPENS_NS = 870 * NS_PER_MIN
CLOSES_NS = 1260 * NS_PER_MIN
TURNS = 0.2
"""The chance that a voter changes an uninformed view on a day."""


class Market(NamedTuple):
    """Log returns with dividends, by day and stock."""

    sessions: Floats
    """From the open to the close."""
    nights: Floats
    """From the close to the next open."""

    def ahead(self, horizon: int) -> Floats:
        """Return the move from each open to the close that ends a horizon. The last days have no whole horizon."""
        whole = self.sessions + self.nights
        days = len(whole) - horizon + 1
        moves: Floats = sum(whole[k : k + days] for k in range(horizon)) - self.nights[horizon - 1 :]
        return moves

    def past(self, days: int) -> Floats:
        """Return the move over so many days up to the close before each open."""
        closes = np.cumsum(self.sessions + self.nights, axis=0) - self.nights
        before = np.vstack((np.zeros((days + 1, closes.shape[1])), closes))
        moves: Floats = (before[days:] - before[:-days])[: len(closes)]
        return moves

    def stretch(self, random: Generator, days: int = DAYS) -> Market:
        """Return some consecutive days."""
        start = random.integers(len(self.sessions) - days + 1)
        return Market(*(each[start : start + days] for each in self))

    def drawn(self, random: Generator, days: int = DAYS) -> Market:
        """Return days drawn at random, on which no rule can have skill. Drift, tails and correlations stay."""
        chosen = random.integers(len(self.sessions), size=days)
        return Market(*(each[chosen] for each in self))

    def one_stock(self, random: Generator) -> Market:
        stock = random.integers(self.sessions.shape[1], size=1)
        return Market(*(each[:, stock] for each in self))


def real_market(folder: Path) -> Market:
    """Read daily prices in Yahoo's format, one file for each stock."""
    files = [list(csv.DictReader(path.read_text().splitlines())) for path in sorted(folder.glob("*.csv"))]
    opens, closes, adjusted = (
        np.log([[float(row[name]) for row in rows] for rows in files]).T for name in ("Open", "Close", "Adj Close")
    )
    sessions = closes - opens
    return Market(sessions[:-1], np.diff(adjusted, axis=0) - sessions[1:])


def invented_market(random: Generator, days: int = 1_250, tails: float = 4) -> Market:
    """Return stocks that rise 15 % a year and move together, in calm and wild months. Lower `tails` are fatter."""
    wildness = np.repeat(random.lognormal(0, 0.3, days), 21)[:days, None]
    shocks = random.standard_t(tails, (2, days, 1)) + 1.2 * random.standard_t(tails, (2, days, STOCKS))
    return Market(0.0003 + 0.005 * wildness * shocks[0], 0.0003 + 0.003 * wildness * shocks[1])


# Voters

Voter = Callable[[Market, Generator], Floats]
"""Returns its side by day and stock."""


def guesser(market: Market, random: Generator) -> Floats:
    """Keep each view for about a week."""
    turns = np.where(random.random(market.sessions.shape) < TURNS, -1.0, 1.0)
    sides: Floats = np.cumprod(turns, axis=0) * random.choice((-1, 1), turns.shape[1])
    return sides


def one_view(market: Market, random: Generator) -> Floats:
    """Guess the same for all stocks."""
    return np.broadcast_to(guesser(market, random)[:, :1], market.sessions.shape)


def leaning(market: Market, random: Generator, buys: float | Floats) -> Floats:
    """Say BUY with a chance of `buys`, and else SELL."""
    return np.where(random.random(market.sessions.shape) < buys, 1.0, -1.0)


def informed(market: Market, random: Generator, right: float, horizon: int = 5, guesses: Voter = guesser) -> Floats:
    """Be right in a share of the calls, by knowing the outcome of some and guessing the others."""
    sides = guesses(market, random).copy()
    ahead = market.ahead(horizon)
    knows = random.random(ahead.shape) < 2 * right - 1
    sides[: len(ahead)][knows] = np.sign(ahead[knows])
    return sides


def _dip_buyer(market: Market, _: Generator) -> Floats:
    """Buy everything, unless the stocks have risen by 5 % in the last month."""
    rise = market.past(21).mean(axis=1, keepdims=True)
    return np.broadcast_to(np.sign(0.05 - rise), market.sessions.shape)


def five_without_skill(market: Market, random: Generator) -> dict[str, Floats]:
    guesses = guesser(market, random)
    return {
        "long": np.ones_like(guesses),
        "guesser": guesses,
        "copy": guesses,
        "leaning": leaning(market, random, 0.8),
        "one-view": one_view(market, random),
    }


# The league


class Season:
    """The league of some voters in a market. Days count from 1, and a question is asked before a day's open."""

    def __init__(self, market: Market, voters: dict[str, Floats], horizon: int = 5, asked: Rows | None = None) -> None:
        """`asked` says for each day whether it has a question; without it, all have."""
        self.days, stocks = market.sessions.shape
        self._symbols = [f"S{k}/USD@test" for k in range(stocks)]
        instruments = tuple(Instrument(id=each) for each in self._symbols)
        self._book = Book(name="league", instruments=instruments, analysts=AnalystSettings(models=tuple(voters)))

        starts = np.arange(self.days - horizon + 1)
        self._starts = starts if asked is None else starts[asked[starts]]
        self._moves, self._move_days = _moves(market, self._starts, horizon)
        self.entrants = [self._entrant(name, sides) for name, sides in voters.items()]
        if len(voters) > 1:
            vote = self._entrant(VOTE_NAME, np.sign(np.sum([*voters.values()], axis=0)))
            self.entrants.append(replace(vote, kind="vote", members=[*voters]))

    def _entrant(self, name: str, sides: Floats) -> Entrant:
        calls = np.zeros(len(self._moves), [*CALL.items()])
        for column in "symbol", "began", "until", "move":
            calls[column] = self._moves[column]
        calls["at"] = calls["began"]
        calls["side"] = sides[self._starts].ravel()
        return Entrant(
            name=name,
            model=name,
            kind="model",
            book=self._book,
            is_retired=False,
            symbols=self._symbols,
            calls=calls[calls["side"] != 0],
            later=calls[:0],
            moves=self._moves,
            move_days=self._move_days,
            bills=np.zeros(0, [*BILL.items()]),
            waiting=calls[:0],
        )

    def _entrants_on(self, day: int) -> list[Entrant]:
        def ended(rows: Rows) -> Rows:
            kept: Rows = rows[rows["until"] // NS_PER_DAY <= day]
            return kept

        return [replace(each, calls=ended(each.calls), moves=ended(each.moves)) for each in self.entrants]

    def league_on(self, day: int) -> League:
        """Return the league after a day's close."""
        return league_of(self._entrants_on(day), self._book, is_live=True)

    def first_finding(self) -> int | None:
        """Return the first day on which the league says that anyone has skill."""
        possible = sorted({day for each in self.entrants for day in self._days_with_evidence(each)})
        return next((day for day in possible if self._has_finding(day)), None)

    def _has_finding(self, day: int) -> bool:
        passes = any(gains_of(each).chance * len(self.entrants) <= LEVEL for each in self._entrants_on(day))
        return passes and any(row.has_skill for row in self.league_on(day).rows)

    def _days_with_evidence(self, entrant: Entrant) -> Iterator[int]:
        """Yield the days on which an entrant passes the first of its two tests. This spares most of the leagues."""
        parts = parts_of(entrant, 0)
        ends = parts.until // NS_PER_DAY
        size = self.days + 1
        known = np.bincount(ends * size + parts.days, parts.beyond_past_average, size**2).reshape(size, size).cumsum(0)

        days = np.unique(parts.days)
        for day in np.unique(ends).tolist():
            so_far = days[days <= day]
            if Gains(so_far, known[day, so_far]).chance * len(self.entrants) <= LEVEL:
                yield day


def _moves(market: Market, starts: Rows, horizon: int) -> tuple[Rows, Rows]:
    """Return the tables of moves and of their later days, as the desk would measure them."""
    stocks = market.sessions.shape[1]
    days = starts[:, None] + np.arange(horizon)
    steps = (market.sessions + market.nights)[days]
    steps[:, -1] = market.sessions[days[:, -1]]
    paths = 100 * np.expm1(steps.cumsum(axis=1)).transpose(0, 2, 1).reshape(-1, horizon)
    days = np.repeat(days + 1, stocks, axis=0)

    moves = np.zeros(len(paths), [*MOVE.items()])
    moves["number"] = np.arange(len(moves))
    moves["symbol"] = moves["number"] % stocks
    moves["began"] = days[:, 0] * NS_PER_DAY + OPENS_NS
    moves["until"] = days[:, -1] * NS_PER_DAY + CLOSES_NS
    moves["move"] = paths[:, -1]

    move_days = np.zeros(len(moves) * (horizon - 1), [*MOVE_DAY.items()])
    move_days["number"] = np.repeat(moves["number"], horizon - 1)
    move_days["day"] = days[:, 1:].ravel()
    move_days["move"] = np.diff(paths, axis=1).ravel()
    return moves, move_days


# Worlds. Each makes a season from a long market.

World = Callable[[Market, Generator], Season]


def _five(market: Market, random: Generator) -> Season:
    year = market.stretch(random)
    return Season(year, five_without_skill(year, random))


def _skipping(market: Market, random: Generator) -> Season:
    year = market.stretch(random)
    return Season(year, five_without_skill(year, random), asked=random.random(DAYS) < 0.4)


def _boom(market: Market, random: Generator) -> Market:
    """Return a year that rises by 40 % more than the market."""
    year = market.drawn(random)
    return year._replace(nights=year.nights + np.log(1.4) / DAYS)


def _alone(make: Callable[[Market, Generator], Market], voter: Voter) -> World:
    def world(market: Market, random: Generator) -> Season:
        year = make(market, random)
        return Season(year, {"voter": voter(year, random)})

    return world


WITHOUT_SKILL: dict[str, World] = {
    "five voters and their vote": _five,
    "the same, asked on 40 % of the days": _skipping,
    "the same, on one stock": lambda market, random: _five(market.one_stock(random), random),
    "the same, in invented crashes": lambda _, random: _five(invented_market(random, DAYS, tails=2.5), random),
    "a guesser": _alone(Market.stretch, guesser),
    "80 % BUY, in a boom": _alone(_boom, lambda year, random: leaning(year, random, 0.8)),
    "ever more BUY, in a boom": _alone(_boom, lambda x, random: leaning(x, random, np.linspace(0, 1, DAYS)[:, None])),
    "follows the last month, in a boom": _alone(_boom, lambda year, _: np.sign(year.past(21))),
    "buys the dips, in a boom": _alone(_boom, _dip_buyer),
    "buys what has fallen": _alone(Market.drawn, lambda year, _: -np.sign(year.past(63))),
}


def with_skill(right: float, days: int = DAYS, horizon: int = 5, every: int = 1) -> World:
    """Return a world with one voter that is right in a share of its calls, and is asked every so many days."""

    def world(market: Market, random: Generator) -> Season:
        span = market.stretch(random, days)
        voter = informed(span, random, right, horizon)
        return Season(span, {"voter": voter}, horizon, np.arange(days) % every == 0)

    return world


def _among_five(market: Market, random: Generator) -> Season:
    year = market.stretch(random)
    return Season(year, five_without_skill(year, random) | {"one-view": informed(year, random, 0.6)})


def _wrong_together(market: Market, random: Generator) -> Season:
    years = market.stretch(random, 4 * DAYS)
    return Season(years, {"voter": informed(years, random, 0.6, guesses=one_view)})


WITH_SKILL: dict[str, World] = {
    "right in 65 %": with_skill(0.65),
    "right in 60 %": with_skill(0.6),
    "right in 55 %": with_skill(0.55, days=3 * DAYS),
    "60 %, beside four without skill": _among_five,
    "60 %, one day ahead": with_skill(0.6, horizon=1),
    "60 %, asked once a week": with_skill(0.6, days=2 * DAYS, every=5),
    "60 %, with one guess for all stocks": _wrong_together,
    "60 %, on one stock": lambda market, random: with_skill(0.6, days=1_200)(market.one_stock(random), random),
}


def first_findings(world: World, market: Market, runs: int) -> Floats:
    """Return the day of the first finding in each of some seeded runs; infinity if there is none."""
    seasons = (world(market, np.random.default_rng(seed)) for seed in range(runs))
    return np.array([each.first_finding() or np.inf for each in seasons])


def foretold(world: World, market: Market, runs: int, day: int) -> Floats:
    """Return the day for which the league expects a finding when it is read on `day`, in the runs in which it says."""
    findings = (world(market, np.random.default_rng(seed)).league_on(day).finding for seed in range(runs))
    waits = (re.search(r"([\d,]+) more trading days", each) for each in findings)
    return np.array([day + int(each[1].replace(",", "")) for each in waits if each])
