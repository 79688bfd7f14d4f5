"""Turns the reason for a rejection into a clause, for the sentences that count or quote rejections."""

from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.pre_trade import CHECKS, reason_of

FACTS = {
    "closed bars": "{value} of the {limit} bars that it needs have closed",
    "move per bar": "it moves {value} per bar, and must move at least {limit}",
    "backlog": "",
    **{check.limit: check.findings for check in CHECKS if check.findings is not None},
}
"""Checks that compare facts and have no limit to set, each with the words for its two values."""
_BREAKER_OF = {name: rule for rule, row in BREAKERS.items() for name in (rule, row.setting)}


def because(reason: str, limit: str = "") -> str:
    """Return why risk rejected a trade, as a clause that can follow "because", with the limit if one can be set."""
    if reason == "breaker" and limit:
        row = BREAKERS.get(_BREAKER_OF.get(limit, ""))
        return f"{open_breaker(limit)} (breakers.{row.setting})" if row else open_breaker(limit)
    clause = reason_of(reason).clause or reason
    return f"{clause} ({limit})" if is_limit(limit) else clause


def is_limit(name: str) -> bool:
    """Return whether a rejection's `limit` names something that the user has set, and not just a fact."""
    return bool(name) and name not in FACTS


def open_breaker(name: str) -> str:
    """Return that a breaker is open, given its name or that of its setting."""
    if name == "backlog":
        return "the book has a backlog"
    return f"the {_BREAKER_OF.get(name, name).replace('_', ' ')} breaker is open"
