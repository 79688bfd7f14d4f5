"""The settings that this core does not follow yet. It refuses such a book, rather than trade without them."""

from __future__ import annotations

from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import BookError


def require_covered(book: Book) -> None:
    """Raise BookError if a book uses one of these settings."""
    risk, breakers = book.risk, book.breakers
    settings = {
        "analysts.models": book.analysts.models,
        "accounts": book.accounts,
        "rag or lessons": book.keeps_trades,
        "a @model": model_of(book),
        "exits": book.exits.in_use,
        "execution": book.execution.style != "market" or book.execution.route,
        "risk.sizing: kelly": risk.sizing == "kelly",
        "risk.code": risk.code,
        "risk.collar_mid_bps": risk.collar_mid_bps,
        "risk.confirm_above_notional": risk.confirm_above_notional,
        "risk.manual_trades": risk.manual_trades,
        "breakers that `ask`": any(breakers.limit(name) and breakers.action(name) == "ask" for name in BREAKERS),
    }
    if used := [name for name, value in settings.items() if value]:
        raise BookError(f"{book.name}: the reconciling core does not follow {', '.join(used)} yet; use `quorum replay`")
