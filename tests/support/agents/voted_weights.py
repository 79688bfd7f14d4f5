"""A book whose voters give the weights."""

from typing import Any

from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import parse_book
from tests.support.agents.builders import BTC, ETH
from tests.support.pinned import pinned


def book_of(**sections: Any) -> Book:
    return parse_book(
        pinned(
            {
                "name": "book",
                "instruments": [{"id": name, "lot_size": "1", "shortable": False} for name in (ETH, BTC)],
                "strategy": {"rule": "portfolio_vote", "bias_ttl_min": 2},
                "models": {name: {"kind": "trend"} for name in "abc"},
                "analysts": {"models": list("abc"), "every_min": 1},
                "risk": {"max_position_pct": 100, "max_exposure_pct": 100},
                **sections,
            }
        )
    )
