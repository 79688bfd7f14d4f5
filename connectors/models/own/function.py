"""A voter of kind `python`: the function `vote(question)` in a user's file. Its answer is parsed like any model's."""

import json  # orjson would turn a voter's NaN into null
import sys
from collections.abc import Callable
from symtable import symtable
from traceback import extract_tb
from types import ModuleType
from typing import NamedTuple

from msgspec.structs import replace

from quorum.connectors.models.answers import answer_of, parse
from quorum.connectors.models.provider import name_of, quotable
from quorum.connectors.voters.portfolio import by_symbol, symbols_of
from quorum.connectors.voters.protocol import Answer, no_opinion
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.schemas.events.verdicts import OpinionPart, PricePart, PromptPart, TextPart, VerdictRequested

_QUOTED = (AttributeError, ImportError, NameError, TypeError)
"""Errors whose message is about the code. Other messages may contain an address with a password."""


class Question(NamedTuple):
    """What your own voter's function `vote(question)` receives: the market data and texts about one instrument.

    The function returns a dict with `action` (`"BUY"`, `"SELL"` or `"HOLD"`), `confidence` (0 to 1) and `reasoning`.
    HOLD with confidence 0 abstains. An exception or an invalid answer counts as a failure, not as a vote.
    docs/reference/events.md lists the fields of each part of a question.

    Example:
        def vote(question):
            action = "BUY" if question.price.rsi < 35 else "HOLD"
            return {"action": action, "confidence": 0.7, "reasoning": f"RSI is {question.price.rsi:.0f}."}
    """

    instrument: str
    """The instrument's id, such as `BTC/USDT@binance`."""
    asked_at: int
    """Time of the question, in nanoseconds since 1970. In a backtest, this is the simulated time."""
    price: PricePart
    """The latest price and indicators, such as `close`, `ema_fast`, `ema_slow`, `rsi` and `atr`."""
    texts: tuple[TextPart, ...]
    """News and tweets that passed the book's filters, most important first.

    Each has `text`, `source`, `sentiment` (-1 to 1) and `observed_at`.
    """
    parts: tuple[PromptPart, ...] = ()
    """Everything that the book puts into the question, such as candles."""
    opinions: tuple[OpinionPart, ...] = ()
    """The answers of the first round, if this is a second round of voting."""


class PortfolioQuestion(NamedTuple):
    """What `vote(question)` receives when the voters choose portfolio weights, under the rule `portfolio_vote`."""

    asked_at: int
    """Time of the question, in nanoseconds since 1970."""
    instruments: dict[str, Question]
    """The data about each instrument that may get a weight, by symbol."""
    opinions: tuple[OpinionPart, ...] = ()
    """The answers of the first round, if this is a second round of voting."""


def _question_of(request: VerdictRequested) -> Question:
    price = next(part for part in request.prompt if isinstance(part, PricePart))
    texts = [part for part in request.prompt if isinstance(part, TextPart)]
    texts.sort(key=lambda text: text.observed_at, reverse=True)
    return Question(request.instrument, request.observed_at, price, tuple(texts), parts=request.prompt)


def check_function(code: Code) -> None:
    """Raise BookError if a file is not valid Python or defines no `vote`. Runs none of it."""
    try:
        names = symtable(code.source, code.file, "exec").get_identifiers()
    except SyntaxError as error:
        raise BookError(f"{code.file}, line {error.lineno or 1}: {error.msg}") from None
    except MemoryError, RecursionError, ValueError:
        raise BookError(f"{code.file} is not valid Python") from None
    if "vote" not in names:
        raise BookError(f"{code.file} has no function `vote`; add `def vote(question):`")


class FunctionVoter:
    """Runs a user's file in this process."""

    def __init__(self, code: Code) -> None:
        """Run the top level of the file. Raises BookError if that fails."""
        self._code = code
        module = sys.modules["quorum_voter"] = ModuleType("quorum_voter")  # dataclasses look their module up
        try:
            exec(compile(code.source, code.file, "exec", dont_inherit=True), vars(module))  # noqa: S102 - see may_run
            self._vote: Callable[[Question | PortfolioQuestion], object] = module.vote
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the user's code may raise anything
            raise BookError(self._described(error)) from None

    def answer(self, request: VerdictRequested) -> Answer:
        """Call `vote`. An exception or an invalid answer is returned as a failure."""
        if not any(isinstance(part, PricePart) for part in request.prompt):
            return no_opinion("unavailable", "the question shows no price")
        single = {symbol: _question_of(each) for symbol, each in by_symbol(request).items()}
        question = PortfolioQuestion(request.observed_at, single) if single else _question_of(request)
        opinions = tuple(part for part in request.prompt if isinstance(part, OpinionPart))
        try:
            said = self._vote(question._replace(opinions=opinions))
        except (Exception, SystemExit) as error:  # noqa: BLE001 - as above
            return no_opinion("unavailable", self._described(error))
        if not isinstance(said, dict):
            wrong = f"vote returned {type(said).__name__}; return a dict with action, confidence and reasoning"
            return no_opinion("unparsable", wrong)
        try:
            text = json.dumps(said, default=lambda value: value.tolist())  # for numpy
        except AttributeError, RecursionError, TypeError, ValueError:
            return no_opinion("unparsable", "vote returned a value that JSON has no type for")
        answer = answer_of(text, lambda text: parse(text, symbols_of(request)))
        return replace(answer, model_version=name_of(str(self._code)))

    def _described(self, error: BaseException) -> str:
        """Return the kind of an error and the last line of the user's file that it passed."""
        file = self._code.file
        lines = [frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == file]
        place = f"{file}, line {lines[-1]}" if lines else file
        message = f": {quotable(str(error))}" if isinstance(error, _QUOTED) else ""
        return f"{place}: {type(error).__name__}{message}"
