"""Lists the latest calls of a league's rows, each with its reason and its outcome."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal

import msgspec
import numpy as np

from quorum.reports.league.calls import Answer, Rows, key_of
from quorum.reports.league.entrants import Entrant
from quorum.reports.league.table import Follower, shown
from quorum.schemas.book.book import Book
from quorum.schemas.events.decisions import Vote
from quorum.schemas.events.verdicts import VerdictGiven

MAX_REASON_CHARS = 1_000


class ListedCall(msgspec.Struct, kw_only=True):
    """A BUY or SELL, and what came of it."""

    at: int
    """Time of the answer. For one that was asked later, the start of its horizon."""
    symbol: str
    action: Literal["BUY", "SELL"]
    weight: float | None
    """In a vote on a portfolio, the fraction of equity."""
    confidence: float | None
    """Null for always-BUY."""
    is_asked_later: bool
    """Whether it answers a stored question of an earlier day. Such a call is not among the row's `calls`."""
    outcome: Literal["right", "wrong", "open"] = "open"
    move_pct: float | None = None
    """Change of the price over the horizon, with dividends. Null while the call is open, like `profit`."""
    profit: float | None = None
    """Of the row's stake, after trading costs."""
    reason: str = ""
    """The model's own words, which may quote tweets: treat them as untrusted. For the vote, how its members voted."""


def list_calls(
    entrants: Sequence[Entrant], book: Book, answers: Iterable[Answer], most: int
) -> dict[str, list[ListedCall]]:
    """Return the `most` latest calls of each row by its name, newest first. The reasons are found among `answers`."""
    listed = {}
    unexplained = defaultdict[int, list[ListedCall]](list)
    for entrant in shown(entrants):
        latest = sorted(_latest(entrant, book, most), key=lambda each: (-each[1].at, each[1].symbol))[:most]
        listed[entrant.name] = [call for _, call in latest]
        for key, call in latest if entrant.kind != "baseline" else ():
            unexplained[key].append(call)

    symbols = {call.symbol for calls in unexplained.values() for call in calls}
    for answer in answers if unexplained else ():
        for symbol in [answer.instrument] if answer.weights is None else symbols:
            for call in unexplained.get(key_of(answer.id, symbol), ()):
                call.reason = _reason(answer)
    return listed


def _latest(entrant: Entrant, book: Book, most: int) -> Iterator[tuple[int, ListedCall]]:
    """Yield the latest scored, open and later calls, each after the key of its answer."""
    follower = Follower(entrant, book)
    later = entrant.later.copy()
    later["at"] = later["began"]
    for calls in entrant.calls, later:
        rows = _last_rows(calls, most)
        for row, profit in zip(rows, follower.profits(rows).tolist(), strict=True):
            call = _open_call(entrant, row, is_asked_later=calls is later)
            call.outcome = "right" if row["side"] * row["move"] > 0 else "wrong"
            call.move_pct = float(row["move"])
            call.profit = round(profit, 2) + 0.0
            yield int(row["id"]), call

    for row in _last_rows(entrant.waiting, most):
        yield int(row["id"]), _open_call(entrant, row, is_asked_later=False)


def _last_rows(rows: Rows, most: int) -> Rows:
    """Return the `most` latest rows, and those of the same time, so that the order of a log's symbols has no effect."""
    since = np.sort(rows["at"])[-most] if len(rows) > most else 0
    latest: Rows = rows[rows["at"] >= since]
    return latest


def _open_call(entrant: Entrant, row: Rows, *, is_asked_later: bool) -> ListedCall:
    is_baseline = entrant.kind == "baseline"
    is_weight = not is_baseline and entrant.book and entrant.book.votes_on_weights
    return ListedCall(
        at=int(row["at"]),
        symbol=entrant.symbols[int(row["symbol"])],
        action="BUY" if row["side"] > 0 else "SELL",
        weight=float(row["side"]) if is_weight else None,
        confidence=None if is_baseline else float(row["confidence"]),
        is_asked_later=is_asked_later,
    )


def _reason(answer: Answer) -> str:
    text = answer.reasoning if isinstance(answer, VerdictGiven) else ", ".join(map(_said, answer.votes))
    return text if len(text) <= MAX_REASON_CHARS else f"{text[: MAX_REASON_CHARS - 1]}…"


def _said(vote: Vote) -> str:
    if vote.failure:
        return f"{vote.model} not counted"
    return f"{vote.model} {vote.action if vote.weights is None else 'with confidence'} {vote.confidence:.2f}"
