"""The `@model` decorator: a rule that receives columns and what its files contain. See docs/machine-learning.md.

Each column has one row, that of the bar which has just closed, so a model cannot look ahead.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, overload

import numpy as np

from quorum.agents.series.define import Bar, Definition, Function
from quorum.agents.series.graph import Input
from quorum.connectors.files.code import copy_verified
from quorum.connectors.files.trust import trusted_copy
from quorum.schemas.book.code import Code
from quorum.strategies.host.errors import AnswerError, as_book_error
from quorum.strategies.host.inputs import Inputs


@dataclass(frozen=True)
class Model(Definition):
    """A function marked with `@model`, and the function that loads its files."""

    load: Function | None = None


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
        return lambda decorated: Model("model", decorated, reenters=False, load=load)
    return Model("model", function, reenters=False, load=load)


def feature_names(inputs: Inputs) -> list[str]:
    """Return a model's parameters that are series. Raises TypeError for one that a training table cannot have."""
    names = [name for name, each in inputs.arguments.items() if type(each) is Input]
    if inputs.graph.reads("tone"):
        raise TypeError("a model cannot read `sentiment` or `texts`; let a voter read the texts")
    for name in names:
        if name in Bar._fields:
            raise TypeError(f"`{name}` is a field of `bar`; use bar.{name}, or rename the parameter")
        if not inputs.graph.is_number(inputs.arguments[name]):
            raise TypeError(f"`{name}` must be a series of single numbers, such as `close` or `macd().line`")
    return names


def as_rule(marked: Model, inputs: Inputs) -> Function:
    """Load a model's files, and return its function as that of a rule. Raises BookError or TypeError."""
    features, code = feature_names(inputs), inputs.desk.book.strategy.code
    fitted = _loaded(marked.load, code) if marked.load and code else None

    def rule(bar: Bar, _: float, *values: Any) -> float:
        columns = (np.array([x]) if name in features else x for name, x in zip(inputs.arguments, values, strict=True))
        answer = marked.function(Bar._make([np.array([field]) for field in bar]), fitted, *columns)
        found = np.asanyarray(answer)
        if found.dtype.kind not in "biuf" or np.ma.is_masked(found):
            raise AnswerError(f"it returned a {type(answer).__name__} without numbers; return one position per row")
        if found.size != 1:
            raise AnswerError(f"it returned shape {found.shape} instead of (1,); return one position per row")
        return float(found.item())

    return rule


def _loaded(load: Function, code: Code) -> object:
    """Load private copies of the files, so that what was verified is what is loaded, even during a new training."""
    with TemporaryDirectory(prefix="quorum-model-") as folder:
        copies = {Path(folder, Path(each.path).name): each for each in code.files or ()}
        for copy, each in copies.items():
            copy_verified(each, kept if (kept := trusted_copy(each)).is_file() else Path(each.path), copy)
        with as_book_error(f"{code.file}: its files cannot be loaded"):
            return load(*map(str, copies))
