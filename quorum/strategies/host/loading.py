"""Runs a strategy file as an ordinary module. It may import anything, so the caller decides whether to trust it."""

import linecache
import re
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import ModuleType

from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.series.checks import checks_in
from quorum.series.define import Definition, Function
from quorum.series.parameters import with_settings
from quorum.strategies.host.errors import USER_MODULE, as_book_error
from quorum.strategies.host.functions import as_strategy, text_of
from quorum.strategies.host.habits import PORTING
from quorum.strategies.library import built_in_name, file_of_rule
from quorum.user_code.consent import guard_keys, vouch_for

Load = Callable[[Code], Mapping[str, object]]
_FUNCTIONS: dict[Code, Definition] = {}
"""The strategies that were passed to this process as functions."""
_LOADED: set[Code] = set()
_ONLY_A_RECORD = 'raise ValueError("this strategy was a function in a notebook; save it in a file to run it again")\n'


def load_file(code: Code) -> Mapping[str, object]:
    """Return what a file defines. The file runs anew each time, so no run sees the globals of another.

    Raises BookError if it fails.
    """
    _LOADED.add(code)
    if code in _FUNCTIONS:
        return {"strategy": _FUNCTIONS[code]}
    if not built_in_name(code):
        guard_keys(code)

    name = USER_MODULE + code.sha256[:16]
    module = ModuleType(name)
    sys.modules[name] = module  # dataclasses and pickle look a class's module up there

    # Tracebacks and debuggers then show the text that runs, even if the file has been edited since.
    linecache.cache[code.file] = len(code.source), None, code.source.splitlines(keepends=True), code.file
    with as_book_error(code.file):
        exec(compile(code.source, code.file, "exec", dont_inherit=True), vars(module))  # noqa: S102 - the point
    return vars(module)


def has_run(code: Code) -> bool:
    """Return whether this process has run this exact code before."""
    return code in _LOADED


def is_function(code: Code) -> bool:
    """Return whether a book's strategy is a function passed from Python, and not a file; see `code_of`."""
    return code.source.startswith(_ONLY_A_RECORD)


def function_of(code: Code | None) -> Definition | None:
    """Return the function that was last passed to this process as this code, if any was."""
    return _FUNCTIONS.get(code) if code else None


def code_of(function: Function) -> Code:
    """Wrap a Python function as a book's strategy. The log records its source, but only this process can run it."""
    strategy = as_strategy(function)
    code = Code.of(f"{strategy.name.strip('<>')}.py", _ONLY_A_RECORD + text_of(strategy))
    _FUNCTIONS[code] = strategy
    return vouch_for(code)


_OF_OTHER_ENGINES = ("next", "populate_indicators", "on_bar", "on_trading_iteration")
"""The methods that make a class a strategy in backtesting.py, freqtrade, NautilusTrader and Lumibot."""


def rule_in(code: Code, defined: Mapping[str, object]) -> Definition:
    """Return the strategy among what a file defines. Raises BookError unless there is exactly one."""
    roles = "rule", "portfolio", "columns"
    found = [each for each in defined.values() if isinstance(each, Definition) and each.role in roles]
    classes = [each for each in defined.values() if isinstance(each, type)]
    if not found and any(hasattr(each, method) for each in classes for method in _OF_OTHER_ENGINES):
        raise BookError(PORTING).in_file(code.file)
    if len(found) != 1:
        raise BookError(f"has {len(found)} functions marked with @{' or @'.join(roles)}; mark exactly one").in_file(
            code.file
        )
    (strategy,) = found

    returns_weights = getattr(strategy, "weights", strategy.role == "portfolio")
    if returns_weights != code.has_portfolio:
        mark = "@columns(weights=True)" if strategy.role == "columns" else "@portfolio"
        raise BookError(f"a line must begin with `{mark}` if, and only if, it marks the strategy").in_file(code.file)
    if any(f"{name}[bar.instrument]" in code.source for name in re.findall(r"(\w+)\s*=\s*across\(", code.source)):
        raise BookError("`bar.instrument` is no place in `across`; take the own value as a parameter too").in_file(
            code.file
        )
    return strategy


def load_strategy(book: Book, load: Load = load_file) -> Definition | None:
    """Load a book's strategy from its file.

    Return None if it has none. Raises BookError unless the file defines exactly one strategy, or if it has risk
    checks but is not `risk.code`.
    """
    code = file_of_rule(book.strategy.rule)
    if code is None:
        return None

    defined = load(code)
    if checks_in(defined) and code != book.risk.code:
        error = BookError("its @risk_check and @breaker functions run only if it is named as risk.code")
        raise error.in_file(code.file)
    strategy = rule_in(code, defined)

    # The file has run anew, so its function is this book's alone.
    if book.strategy.features_read:
        with as_book_error(code.file):
            configured = with_settings(strategy(), book.strategy.parameters(book.features))
        strategy.function.__defaults__ = configured.arguments
    return replace(strategy, reenters=True) if book.strategy.reenters_on_a_vote else strategy
