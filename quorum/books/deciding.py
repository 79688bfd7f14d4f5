"""Finds what a book leaves open although its trades depend on it: the stop that it sizes by, and when its day ends."""

import re

from quorum.schemas.book.book import Book
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.errors import BookError
from quorum.strategies.library import built_in_name

_STOP = re.compile("stop|trail")
_OPEN = re.compile(r"""\bat\s*=\s*["']open["']""")
_CLOSE = re.compile(r"""\bat\s*=\s*["']close["']|\bminutes_(to_close|since_open)\b""")


def lacks_stop(book: Book) -> bool:
    """Return whether a book sizes by the risk of a trade, although none of its entries can have a stop.

    A vote, another program and a user's rule may name one. If they don't, the desk places its default stop.
    """
    if book.risk.sizing != "risk_per_trade" or book.sets_stop or book.asked:
        return False
    if code := book.strategy.code:
        return bool(built_in_name(code)) and not _STOP.search(code.source)
    return book.strategy.rule == DEFAULT_RULE


def require_stop(book: Book) -> None:
    """Raise BookError if a book sizes by the risk of a trade without a stop."""
    if lacks_stop(book):
        problem = "needs a stop-loss, and the rule sets none; set exits.stop_pct or strategy.stop_atr"
        raise BookError.at("risk.risk_per_trade_pct", problem, code="no_stop")


def session_ends_named(book: Book) -> set[str]:
    """Return which of "open" and "close" a book's settings or its rule's file name as a time to trade.

    A rule that counts the minutes of a session needs to know both, so it counts as naming the close.
    """
    source = book.strategy.code.source if book.strategy.code else ""
    named = {end for end, pattern in (("open", _OPEN), ("close", _CLOSE)) if pattern.search(source)}
    return named | ({book.execution.at} & {"open", "close"})
