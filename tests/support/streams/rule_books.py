"""Live books with a rule of their own."""

from typing import Any

from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from tests.support.agents.builders import make_book

RULE = """
from quorum import rule
from quorum.indicators import across, ema, rsi, sma, window

@rule(reenter=True)
def {name}(bar, last, x={series}):
    return {answer}
"""


def book_with(series: str = "sma(3)", answer: str = "1.0", name: str = "wanted", **sections: Any) -> Book:
    code = Code.of("mine.py", RULE.format(name=name, series=series, answer=answer))
    return make_book(models=0, strategy={"rule": code}, **sections)
