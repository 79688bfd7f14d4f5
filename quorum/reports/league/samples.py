"""Carries an entrant's record out of a backtest, and joins the records of repeated backtests into one entrant."""

from collections.abc import Sequence

import msgspec
import numpy as np

from quorum.reports.league.calls import ANSWER, BILL, CALL, MOVE, MOVE_DAY, Rows
from quorum.reports.league.entrants import Entrant
from quorum.schemas.book.book import Book


class Sample(msgspec.Struct, frozen=True):
    """An entrant's record in one backtest, in a form that can be stored."""

    symbols: list[str]
    calls: bytes
    moves: bytes
    move_days: bytes
    bills: bytes
    waiting: bytes

    @classmethod
    def of(cls, entrant: Entrant) -> Sample:
        """Return the record of an entrant."""
        tables = entrant.calls, entrant.moves, entrant.move_days, entrant.bills, entrant.waiting
        return cls([*entrant.symbols], *(each.tobytes() for each in tables))


def pooled(name: str, model: str, book: Book, samples: Sequence[Sample]) -> Entrant:
    """Return an entrant that spreads each stake over its samples, and pays their mean bill.

    All samples see the same market, so they add no days of evidence. The moves are those of the fullest one.
    """
    symbols = [each.id for each in book.instruments]
    fullest = max(samples, key=lambda each: len(each.moves))

    def renumbered(rows: Rows, sample: Sample) -> Rows:
        rows["symbol"] = np.array([*map(symbols.index, sample.symbols)], int)[rows["symbol"]]
        return rows

    calls = np.concatenate([renumbered(_rows(each.calls, CALL), each) for each in samples])
    calls = calls[np.argsort(calls["at"], kind="stable")]
    calls["side"] /= len(samples)
    bills = np.concatenate([_rows(each.bills, BILL) for each in samples])
    bills["cost"] //= len(samples)
    return Entrant(
        name=name,
        model=model,
        kind="model",
        book=book,
        is_retired=False,
        symbols=symbols,
        calls=calls,
        later=calls[:0],
        moves=renumbered(_rows(fullest.moves, MOVE), fullest),
        move_days=_rows(fullest.move_days, MOVE_DAY),
        bills=bills,
        waiting=np.concatenate([renumbered(_rows(each.waiting, ANSWER), each) for each in samples]),
    )


def _rows(packed: bytes, columns: dict[str, str]) -> Rows:
    return np.frombuffer(packed, [*columns.items()]).copy()
