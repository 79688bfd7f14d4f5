"""Takes a function that was passed in a notebook as a strategy, and writes down what a log can record of it."""

import inspect
import re
from annotationlib import Format
from collections.abc import Iterator
from textwrap import dedent, indent
from typing import cast

from quorum.schemas.errors import BookError
from quorum.series.define import Definition, Function, Series, rule
from quorum.series.portfolio import portfolio
from quorum.strategies.columns.definition import ColumnsDefinition, columns


def as_strategy(function: Function) -> Definition:
    """Treat an undecorated function as a `@rule`, `@portfolio` or `@columns`, by its parameters' names.

    Raises BookError.
    """
    if isinstance(function, Definition):
        return function
    names: tuple[str, ...] = ()
    if inspect.isfunction(function):
        # An annotation may name what is imported only for type checkers.
        names = tuple(inspect.signature(function, annotation_format=Format.FORWARDREF).parameters)
    try:
        if names[:1] == ("day",):
            return portfolio(function)
        if names[:1] == ("bar",) or names[1:2] == ("last",):
            return rule(function)
        if not inspect.isbuiltin(function):
            return cast("Definition", columns(function, weights=names[:1] == ("closes",)))
    except (TypeError, ValueError) as error:
        raise BookError(f"rule: {error}") from None
    raise BookError("rule must be a function of `bar, last`, of `day`, or of a frame")


def text_of(strategy: Definition) -> str:
    """Return a strategy function's source for the log, with its decorator and the outside numbers that it uses."""
    try:
        source = dedent(inspect.getsource(strategy.function))
    except OSError, TypeError:  # it was typed at a prompt, or is a `partial`
        source = ""

    mark = "columns(weights=True)" if isinstance(strategy, ColumnsDefinition) and strategy.weights else strategy.role
    if not (source and strategy.name.isidentifier()):  # a lambda's line may be half a statement
        source = indent(source, "# ") + f"@{mark}\ndef function(): ...\n"
    elif not re.search(rf"^@(quorum\.)?{re.escape(mark)}", source, re.MULTILINE):
        source = f"@{mark}\n{source}"
    return source + "".join(f"# {line}\n" for line in _outer_values(strategy))


def _outer_values(strategy: Definition) -> Iterator[str]:
    """Yield a line on each number or series that a function takes from its globals, its closure or its defaults.

    Strings are left out, because one may be a secret key.
    """
    if isinstance(strategy, ColumnsDefinition):
        yield f"it takes {strategy.frame} in {strategy.tz or 'UTC'}, with the series {[*strategy.series]}"
    outer = inspect.getclosurevars(strategy.function if inspect.isfunction(strategy.function) else lambda: None)
    for name, value in sorted({**outer.globals, **outer.nonlocals, **strategy.defaults}.items()):
        if isinstance(value, int | float | Series):
            yield f"{name} is {'a series' if isinstance(value, Series) else value}"
