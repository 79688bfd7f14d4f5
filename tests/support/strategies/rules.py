"""Builds strategy files from a few lines, and books that run them."""

from textwrap import dedent, indent
from typing import Any

from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from tests.support.agents.builders import BTC, make_book

HEAD = """\
import math
from typing import NamedTuple
from quorum import FLAT, LONG, REMOVE, SHORT, Want, formula, indicator, rule
from quorum.indicators import across, close, ema, position, rsi, sentiment, sma, texts, volume, window
"""
STATE = "class State(NamedTuple):\n    a: float = 0.0\n    b: float = 0.0\n"


def rule_file(body: str, parameters: str = "", above: str = "", decorator: str = "@rule(reenter=True)") -> Code:
    """Return a file whose rule has this body, and these parameters after `bar, last`."""
    function = f"{decorator}\ndef wanted(bar, last, {parameters}):\n{indent(dedent(body).strip(), '    ')}\n"
    return Code.of("mine.py", f"{HEAD}{dedent(above)}\n{function}")


def rule_book(code: Code, instruments: Any = (BTC,), models: int = 0, **sections: Any) -> Book:
    """Return a book that runs a file."""
    return make_book(instruments, models, strategy={"rule": code, **sections.pop("strategy", {})}, **sections)


EVERYTHING = rule_file(
    """
    if bar.hour % 2 > 1.9:
        return None
    side = LONG if own >= max(strengths) else SHORT
    if not last and abs(score) > least + mood / 4:
        terms = Want(side * 0.5, stop=bar.close * (1 - side * 0.002), minutes=12, reason="a strong move")
        return terms, state._replace(a=state.a + 1)
    if not last and int(state.a) % 3 != 1 and gap > 0:
        return Want(LONG, take_profit=bar.close * 1.002, limit=bar.low), State(state.a + 1, bar.weekday)
    return FLAT if last * score < -0.7 else last
    """,
    'state=State(), score=surprise(), strengths=across(rsi(5)), gap=(close - sma(3)).every("5m").of("ETH"),'
    " own=rsi(5), mood=sentiment, least=0.9",
    STATE
    + dedent("""
    def spread(values, mean):
        squares = 0
        for value in values:
            squares += (value - mean) ** 2
        return math.sqrt(squares / len(values))

    @indicator
    def surprise(bar, last, closes=window(8)):
        mean = sum(closes) / len(closes)
        return math.tanh(math.log(closes[-1] / mean) * mean / (1e-9 + spread(closes[:-1], mean)))
    """),
)
"""A rule that uses state, terms, texts, its own indicator, another timeframe and another instrument."""


FREE = {
    "slippage_bps": 0,
    "borrow_pct": 0,
    "debit_pct": 0,
    "funding_pct": 0,
    "taker_bps": 0,
    "maker_bps": 0,
    "max_volume_pct": None,
    "stop_overrun_pct": 0,
}
