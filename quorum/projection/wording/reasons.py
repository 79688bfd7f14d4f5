"""Turns the reason for a rejection into a clause, for the sentences that count or quote rejections."""

from quorum.schemas.book.breakers import BREAKERS

_CLAUSES = {
    "breaker": "a breaker is open",
    "paused": "the book is paused",
    "kill switch": "the kill switch is on",
    "stale price": "the price is stale",
    "no exchange rate": "there is no exchange rate",
    "waiting for an exit to make room": "an exit must first make room",
    "new settings": "the settings have changed",
    "price below one tick": "the price is below one tick",
    "too many orders": "there were too many orders that day",
    "restricted": "the instrument is on the restricted list",
    "too many open orders": "too many orders are open",
    "too many positions": "too many positions are open",
    "no room for a whole position": "there is no room for a whole position",
    "outside the price collar": "the order is outside the price collar",
    "too little reward for the risk": "the reward is too small for the risk",
    "too close to liquidation": "the position would be too close to liquidation",
    "too small": "the order is too small",
    "risk rule": "a check in risk.code forbids it",
    "not shortable": "the instrument is not shortable",
    "not the current contract": "the contract is not the current one",
    "not in the universe": "the instrument is not in the universe",
    "too few similar trades": "too few trades are similar",
    "losing pattern": "the situation matches a losing pattern",
    "declined": "a person declined it",
    "not confirmed in time": "nobody confirmed it in time",
    "withdrawn": "it was withdrawn",
    "vetoed": "a vote vetoed it",
    "already flat": "the position is already flat",
}
"""The reasons for a rejection that are no clauses by themselves, each as one."""
FACTS = {
    "closed bars": "{value} of the {limit} bars that it needs have closed",
    "move per bar": "it moves {value} per bar, and must move at least {limit}",
    "stop_price": "the stop is {limit}, the price is {value}",
    "take_profit_price": "the take-profit is {limit}, the price is {value}",
    "stop_distance": "it is {value} below a price of {limit}",
    "hours": "it {value}",
    "restricted": "",
    "backlog": "",
}
"""Checks that compare facts and have no limit to set, each with the words for its two values."""
_BREAKER_OF = {name: rule for rule, row in BREAKERS.items() for name in (rule, row.setting)}


def because(reason: str, limit: str = "") -> str:
    """Return why risk rejected a trade, as a clause that can follow "because", with the limit if one can be set."""
    if reason == "breaker" and limit:
        row = BREAKERS.get(_BREAKER_OF.get(limit, ""))
        return f"{open_breaker(limit)} (breakers.{row.setting})" if row else open_breaker(limit)
    clause = _CLAUSES.get(reason, reason)
    return f"{clause} ({limit})" if is_limit(limit) else clause


def is_limit(name: str) -> bool:
    """Return whether a rejection's `limit` names something that the user has set, and not just a fact."""
    return bool(name) and name not in FACTS


def open_breaker(name: str) -> str:
    """Return that a breaker is open, given its name or that of its setting."""
    if name == "backlog":
        return "the book has a backlog"
    return f"the {_BREAKER_OF.get(name, name).replace('_', ' ')} breaker is open"
