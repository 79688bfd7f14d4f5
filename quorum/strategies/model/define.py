"""The `@model` decorator, and how a file that uses it is run. Unlike a rule's file, it is ordinary Python."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from types import ModuleType
from typing import overload

from quorum.agents.series.checks import checks_in
from quorum.agents.series.define import Definition, Function
from quorum.agents.series.evaluate import USER_FILE, described
from quorum.connectors.environment import VARIABLES
from quorum.connectors.files.consent import guard_keys
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError

SHORTEST_SECRET = 8


@dataclass(frozen=True)
class Model:
    """A decorated function, and the function that loads its files."""

    definition: Definition
    load: Function | None


@overload
def model(function: Function, /) -> Model: ...
@overload
def model(*, files: Sequence[str] = (), load: Function | None = None) -> Callable[[Function], Model]: ...
def model(
    function: Function | None = None, /, *, files: Sequence[str] = (), load: Function | None = None
) -> Model | Callable[[Function], Model]:
    """Mark the function `(bar, fitted, ...)` that receives columns and returns one wanted position per row.

    `files` are relative to the Python file. `load` is called once with their paths, and returns `fitted`.
    """
    if files and not callable(load):
        raise TypeError("@model needs a function that loads its files, such as `load=joblib.load`")
    if function is None:
        return lambda decorated: Model(Definition("model", decorated), load)
    return Model(Definition("model", function), load)


@lru_cache(maxsize=16)
def model_in(code: Code) -> Model:
    """Run a file and return its model, without loading it. Raises BookError. The caller decides whether to trust it."""
    guard_keys(code)
    name = f"quorum_model_{code.sha256}"
    module = sys.modules[name] = ModuleType(name)  # dataclasses look their module up
    try:
        exec(compile(code.source, f"{USER_FILE}{code.sha256}", "exec", dont_inherit=True), vars(module))  # noqa: S102
    except (Exception, SystemExit) as error:  # noqa: BLE001 - whatever the file raises
        raise BookError(f"{code.file}: {first_line(error)}") from None
    if checks_in(vars(module)):
        raise BookError(f"{code.file}: move its @risk_check and @breaker functions to a file that risk.code names")
    found = [each for each in vars(module).values() if isinstance(each, Model)]
    if len(found) != 1:
        raise BookError(f"{code.file}: has {len(found)} functions marked with @model; mark exactly one")
    return found[0]


def first_line(error: BaseException) -> str:
    """Return an error with its line in the user's file, without addresses, keys, or a library's pages of advice."""
    text = described(error)
    for name, value in VARIABLES.items():
        if len(value) >= SHORTEST_SECRET and re.search("KEY|SECRET|TOKEN|PASS", name.upper()):
            text = text.replace(value, f"${name}")
    return re.sub(r"://\S+", "://...", text.strip().partition("\n")[0])


def for_topic(error: BookError) -> str:
    """Return an error for a topic. What a model raised may hold any secret, so only its type is shown."""
    if error.__context__ is None:
        return str(error)
    line = "".join(re.findall(r"line \d+: ", str(error))[:1])
    return f"{line}{type(error.__context__).__name__}; `quorum strategy check` shows such errors in full"
