"""Sorts a log's calls by way of asking: a model with its prompt, role, inputs and horizon, or a vote of such models."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Literal

import numpy as np
from msgspec.structs import replace

from quorum.agents.policy.ways_of_asking import horizon_min, way_of_asking
from quorum.agents.state.consensus import voting_setup
from quorum.agents.state.scorecards import timeframe_index
from quorum.display.formats import day
from quorum.market.calendar import calendars
from quorum.reports.league.calls import CALL, REGIME_NAMES, Calls, Rows, last_of_each, matches
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.zones import DAY_S

ALWAYS_BUY = "always BUY"
Kind = Literal["model", "vote", "baseline"]


@dataclass
class Entrant:
    """One way of asking, with the rows of `calls` that belong to it."""

    name: str
    """The model's name. If that has stood for several ways of asking, an earlier one has its last day added."""
    model: str
    kind: Kind
    book: Book | None
    """The last settings under which it was asked; None if the log has none."""
    is_retired: bool
    symbols: Sequence[str]
    """Instruments, by their number in the column `symbol`."""
    calls: Rows
    """Its scored BUYs and SELLs, by the time of the answer."""
    later: Rows
    """Like `calls`, for its answers to the stored questions of earlier days."""
    moves: Rows
    """The move after each of its answers, HOLD included, by its start."""
    move_days: Rows
    bills: Rows
    waiting: Rows
    """Its BUYs and SELLs whose horizon has not ended."""
    members: list[str] = field(default_factory=list)
    """For a vote: the names of the entrants that voted in it."""

    @property
    def open_calls(self) -> int:
        """The number of calls that are `waiting`."""
        return len(self.waiting)


@dataclass
class _Way:
    """The versions of the settings under which a model was asked in one way."""

    model: str
    versions: list[int]


class _Sorter:
    """A log's tables, with each revised score in place of the earlier one."""

    def __init__(self, calls: Calls) -> None:
        self._models = dict(calls.models)
        self._symbols = [*calls.symbols]
        versions = sorted(calls.books, key=lambda each: each[0])
        self._since = np.array([at for at, _ in versions[1:]], np.int64)
        self.books: list[Book | None] = [book for _, book in versions] or [None]
        self._answers = calls.answers.rows()
        self._later = calls.later.rows()
        self._moves = last_of_each(calls.moves.rows(), "question")

        # An outcome that stands under its answer's id counts only until the move after that question is measured.
        outcomes = last_of_each(calls.outcomes.rows(), "id")
        rescored = self._answers["id"][np.isin(self._answers["question"], self._moves["question"])]
        self._outcomes = outcomes[~np.isin(outcomes["question"], rescored)]
        self._move_days = calls.move_days.rows()
        self._bills = calls.bills.rows()

    def ways(self) -> list[_Way]:
        """Return each way of asking that the settings have had, models first, in the order of their first day."""
        present = self.books[-1].asked if self.books[-1] else ()
        names = [name for name in dict.fromkeys([*present, *self._models]) if name != VOTE_NAME]
        ways: dict[str, _Way] = {}
        for name in *names, VOTE_NAME, ALWAYS_BUY:
            for version, book in enumerate(self.books):
                ways.setdefault(repr((name, book and way_of(book, name))), _Way(name, [])).versions.append(version)
        return [*ways.values()]

    def _own(self, rows: Rows, way: _Way, models: Sequence[str]) -> Rows:
        is_own = np.isin(rows["model"], [self._models.get(name, -1) for name in models])
        own: Rows = rows[is_own]
        return own[np.isin(self._since.searchsorted(own["at"], "right"), way.versions)]

    def _last_settings(self, way: _Way) -> Book | None:
        """Return the last settings of a way of asking. A cut-off holds once it was stated, as for catching up."""
        book = self.books[way.versions[-1]]
        versions = filter(None, (self.books[each] for each in way.versions))
        cutoffs = [model.cutoff for each in versions if (model := each.models.get(way.model)) and model.cutoff]
        if not (book and cutoffs):
            return book
        return replace(book, models=book.models | {way.model: replace(book.models[way.model], cutoff=cutoffs[-1])})

    def entrant(self, way: _Way) -> Entrant:
        """Return the entrant for a way of asking."""
        book = self._last_settings(way)
        present = self.books[-1]
        kind = _KINDS.get(way.model, "model")
        is_asked = present is None or kind != "model" or way.model in present.asked

        answers = self._own(self._answers, way, [*self._models] if kind == "baseline" else [way.model])
        if kind == "baseline":
            answers["side"] = 1.0
        if kind == "baseline" or (book and book.votes_on_weights):
            calls = self._scored_by_moves(answers)
        else:
            calls = self._own(self._outcomes, way, [way.model])
        calls = calls[np.lexsort((calls["symbol"], calls["began"], calls["at"]))]

        _, places = matches(np.concatenate((answers["question"], calls["question"])), self._moves["question"])
        moves = last_of_each(self._moves[places], "began", "symbol")
        bills = self._own(self._bills, way, _paid_for_vote(book) if kind == "vote" else [way.model])
        return Entrant(
            name=way.model,
            model=way.model,
            kind=kind,
            book=book,
            is_retired=not (is_asked and way.versions[-1] == len(self.books) - 1),
            symbols=self._symbols,
            calls=calls,
            later=self._scored_by_moves(self._own(self._later, way, [way.model])),
            moves=moves,
            move_days=self._move_days[np.isin(self._move_days["number"], moves["number"])],
            bills=bills[~bills["is_later"]] if kind == "vote" else bills,
            waiting=self._waiting(book, self._answered(answers) if kind == "baseline" else answers, calls),
        )

    def _scored_by_moves(self, answers: Rows) -> Rows:
        """Return the calls among answers that have no outcome of their own, with the move after their question."""
        is_measured, places = matches(answers["question"], self._moves["question"])
        calls = np.zeros(len(places), [*CALL.items()])
        for name in answers.dtype.names or ():
            calls[name] = answers[name][is_measured]
        for name in "began", "until", "move":
            calls[name] = self._moves[name][places]

        calls = last_of_each(calls, "began", "symbol")
        calls["best"] = np.nan
        calls["worst"] = np.nan
        calls["regime"] = REGIME_NAMES.index("unknown")
        lengths_ms = (calls["until"] - calls["began"]) // NS_PER_MS
        calls["timeframe"] = timeframe_index(min(lengths_ms.tolist(), default=1))  # holidays lengthen the others
        taken: Rows = calls[calls["side"] != 0]
        return taken

    def _answered(self, answers: Rows) -> Rows:
        """Return the rows without the failed votes that no voter has answered. No move is measured after those."""
        is_failed_vote = (answers["model"] == self._models.get(VOTE_NAME, -1)) & (answers["confidence"] == 0)
        answered: Rows = answers[np.isin(answers["question"], answers["question"][~is_failed_vote])]
        return answered

    def _waiting(self, book: Book | None, answers: Rows, calls: Rows) -> Rows:
        """Return the BUYs and SELLs whose horizon has not ended. Of several before one start, one counts."""
        is_measured = np.isin(answers["question"], self._moves["question"]) | np.isin(answers["id"], calls["id"])
        measured_until = np.zeros(len(self._symbols), np.int64)
        np.maximum.at(measured_until, answers["symbol"][is_measured], answers["at"][is_measured])
        waiting = answers[answers["at"] > measured_until[answers["symbol"]]]

        places = {}
        for place, (symbol, at) in enumerate(waiting[["symbol", "at"]].tolist()):
            places[symbol, start_after(book, self._symbols[symbol], at)] = place
        last = waiting[[*places.values()]]
        taken: Rows = last[last["side"] != 0]
        return taken


_KINDS: dict[str, Kind] = {VOTE_NAME: "vote", ALWAYS_BUY: "baseline"}


def way_of(book: Book, name: str) -> object:
    """Return what two settings share if they have the same row for a model, the vote or always-BUY."""
    if name == ALWAYS_BUY:
        return book.features.bar_s, horizon_min(book)
    if name == VOTE_NAME:
        return voting_setup(book), [way_of_asking(book, each) for each in sorted(book.analysts.models)]
    return way_of_asking(book, name)


def _paid_for_vote(book: Book | None) -> list[str]:
    return [*book.analysts.models, book.analysts.screen] if book else []


def start_after(book: Book | None, instrument: str, at: int) -> int:
    """Return a number that two answers share if no price that could start a call lies between them."""
    if book is None:
        return at
    calendar = dict(zip((each.id for each in book.instruments), calendars(book), strict=True)).get(instrument)
    if book.features.bar_s < DAY_S:
        return calendar.opens_at(at) if calendar else at
    return calendar.next_open(at) if calendar else at // NS_PER_DAY


def entrants_of(calls: Calls) -> list[Entrant]:
    """Return the entrants of a log: the models, the vote and always-BUY. One that is retired has a record or a bill."""
    sorter = _Sorter(calls)
    ways = sorter.ways()
    entrants = [sorter.entrant(way) for way in ways]
    kept = [(way, each) for way, each in zip(ways, entrants, strict=True) if not each.is_retired or _has_record(each)]

    for entrant, name in zip((each for _, each in kept), _names([each for _, each in kept]), strict=True):
        entrant.name = name
    for way, entrant in kept:
        if entrant.kind == "vote" and entrant.book:
            voters = entrant.book.analysts.models
            entrant.members = [x.name for own, x in kept if x.model in voters and way.versions[-1] in own.versions]
    return [each for _, each in kept]


def _has_record(entrant: Entrant) -> bool:
    return any(map(len, (entrant.calls, entrant.later, entrant.moves, entrant.bills))) or entrant.open_calls > 0


def _names(entrants: Sequence[Entrant]) -> Iterator[str]:
    """Yield a name for each entrant that no other has."""
    ways = Counter(each.model for each in entrants)
    taken = Counter[str]()
    for each in entrants:
        if not each.is_retired or ways[each.model] == 1:
            yield each.model
            continue
        times = np.concatenate((each.calls["at"], each.bills["at"], each.moves["began"]))
        name = f"{each.model} until {day(int(times.max()))}" if len(times) else f"{each.model} before"
        taken[name] += 1
        yield name if taken[name] == 1 else f"{name} ({taken[name]})"
