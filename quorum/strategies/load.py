"""Runs a strategy file: only if it is pure, with exact mathematics in place of Python's, and with bounded loops."""

from __future__ import annotations

import ast
import builtins
import math
from collections.abc import Mapping
from functools import lru_cache
from types import CodeType, FunctionType, ModuleType, NoneType
from typing import Any, NoReturn

from quorum.agents import indicators
from quorum.agents.series import algebra, checks, define, exact, portfolio
from quorum.agents.series.checks import Check
from quorum.agents.series.define import Definition, Series
from quorum.agents.series.evaluate import USER_FILE, described
from quorum.connectors.files.consent import guard_keys
from quorum.schemas.book.code import Code
from quorum.schemas.errors import BookError
from quorum.strategies import nan_ordering
from quorum.strategies.guards import HOOKS, MAX_TURNS, TOO_LONG, guarded_file, plain
from quorum.strategies.library import library
from quorum.strategies.purity import STATE, problems


def _range(*bounds: int) -> range:
    numbers = range(*bounds)
    if len(numbers) > MAX_TURNS:
        raise ValueError(TOO_LONG)
    return numbers


def _round(number: float, digits: int | None = None) -> float:
    """Round as a float. An int would compute 10 to the power of `digits`, however long that takes."""
    return round(float(number), digits)


def _text(value: object = "") -> str:
    return str(plain(value))


def _annotation(*_: object, **__: object) -> NoReturn:
    """Stand for a name from `typing`. The real ones have caches and registries, in which a rule could keep state."""
    raise TypeError("a name from typing is only for annotations; define a record with `class State(NamedTuple):`")


def _import(name: str, _: object, __: object, names: tuple[str, ...] | None, ___: int) -> ModuleType:
    return MODULES[name if names else name.partition(".")[0]]


def _picked(module: ModuleType, names: str) -> dict[str, Any]:
    return {name: getattr(module, name) for name in names.split()}


def _module(name: str, contents: Mapping[str, object]) -> ModuleType:
    module = ModuleType(name)
    vars(module).update(contents)
    return module


_INDICATORS = _picked(indicators, " ".join(indicators.__all__))
_ALGEBRA = _picked(algebra, " ".join(algebra.__all__))
IMPORTS = {
    "__future__": {"annotations": None},
    "math": _picked(math, "e fabs inf isfinite isinf isnan nan pi")
    | _picked(exact, "ceil exp floor log log2 log10 sqrt tanh")
    | {"pow": exact.power},
    "quorum": _picked(define, "FLAT LONG REMOVE SHORT Bar Position Want formula indicator rule")
    | _picked(checks, "Account Cap Entry Halt breaker risk_check")
    | _picked(portfolio, "Day portfolio")
    | {"indicators": _module("quorum.indicators", _INDICATORS), "portfolios": _module("quorum.portfolios", _ALGEBRA)},
    "quorum.portfolios": _ALGEBRA,
    "quorum.indicators": _INDICATORS,
    "typing": dict.fromkeys("Any Final NamedTuple Optional Sequence".split(), _annotation),
    "collections.abc": {"Sequence": _annotation},
}
"""All that a strategy file can import."""
MODULES = {name: _module(name, contents) for name, contents in IMPORTS.items()}
BUILTINS = {
    **_picked(builtins, "abs all any bool dict divmod enumerate float len list reversed"),
    **_picked(builtins, "tuple zip Exception RuntimeError ValueError __build_class__"),
    "int": exact.whole,
    "max": nan_ordering.highest,
    "min": nan_ordering.lowest,
    "pow": exact.power,
    "range": _range,
    "round": _round,
    "sorted": nan_ordering.ordered,
    "str": _text,
    "sum": exact.total,
    "__import__": _import,
    **HOOKS,
}


@lru_cache(maxsize=256)
def load(code: Code) -> Mapping[str, object]:
    """Return what a file defines. Raises BookError if it is not pure, or fails. The caller decides whether to trust it.

    Nothing in the result can change, so books may share it.
    """
    name = f"{USER_FILE}{code.sha256}"
    defined: dict[str, Any] = {"__name__": name, "__builtins__": BUILTINS, "__turns__": 0, "__source__": code.source}
    program = _program(code, name)
    if code not in library().values():
        guard_keys(code)
    try:
        exec(program, defined)  # noqa: S102 - running it is the point
    except Exception as error:  # noqa: BLE001 - whatever the file raises
        raise BookError(f"{code.file}: {described(error)}") from None
    for each, value in defined.items():
        if not each.startswith("__") and not _is_constant(value):
            raise BookError(f"{code.file}: `{each}` holds something that can change; use a tuple, and {STATE}")
    return defined


def _program(code: Code, name: str) -> CodeType:
    """Return a file's guarded code. Raises BookError if it is not Python, or not pure."""
    try:
        tree = ast.parse(code.source, code.file)
        for line, reason in problems(tree, IMPORTS, BUILTINS):
            raise BookError(f"{code.file}: line {line}: {reason}")
        return compile(guarded_file(tree), name, "exec", dont_inherit=True, optimize=0)
    except SyntaxError as error:
        raise BookError(f"{code.file}: line {error.lineno or 1}: {error.msg}") from None
    except (ValueError, RecursionError, MemoryError):
        raise BookError(f"{code.file}: is not Python, or is nested too deeply") from None


def definition_of(function: FunctionType) -> ast.FunctionDef:
    """Return the syntax of a function from a loaded file. A search by line, as in `inspect`, could find a string."""
    body = ast.parse(function.__globals__["__source__"]).body
    return next(each for each in body if isinstance(each, ast.FunctionDef) and each.name == function.__name__)


def _is_constant(value: object) -> bool:
    """Return whether nothing within a value can change."""
    offered = (each for names in (*IMPORTS.values(), MODULES, BUILTINS) for each in names.values())
    pending: list[Any] = [value]
    seen = set(map(id, offered))
    while pending:
        match part := pending.pop():
            case _ if id(part) in seen or type(part) in (bool, int, float, str, range, NoneType):
                continue
            case tuple():
                pending += part
            case Series():
                pending += part.definition, part.arguments
            case Definition() | Check():
                pending.append(part.function)
            case FunctionType() if not part.__closure__:
                pending += part.__defaults__, *(part.__kwdefaults__ or {}).values()
            case type() if issubclass(part, tuple):
                pending += vars(part)["_field_defaults"].values()
            case _:
                return False
        seen.add(id(part))
    return True
