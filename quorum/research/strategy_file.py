"""Writes a function from a notebook as a strategy file, with the imports, helpers and values that it uses."""

import ast
import inspect
import sys
from annotationlib import Format
from collections.abc import Iterator, Mapping
from copy import deepcopy
from dataclasses import MISSING, fields, is_dataclass
from datetime import date, time, timedelta
from decimal import Decimal
from functools import partial
from math import isfinite
from pathlib import Path
from symtable import SymbolTable, symtable
from types import ModuleType, SimpleNamespace
from typing import Any

import numpy as np

import quorum
from quorum import indicators
from quorum.market.periods import MONTH_S
from quorum.research.notebook_source import Source, class_source, function_source
from quorum.schemas.base import base_of
from quorum.schemas.errors import BookError
from quorum.series.define import Definition, Series
from quorum.series.portfolio import PortfolioDefinition
from quorum.strategies.columns.definition import ColumnsDefinition

MAX_ITEMS = 2_000
"""Most items of a list or an array that are written out. More are data, and belong into a series."""
_MARKS = "rule", "portfolio", "columns"
_OPERATORS = {"_add": "+", "_subtract": "-", "_multiply": "*", "_divide": "/"}
_UNITS = {"mo": MONTH_S, "w": 7 * 86_400, "d": 86_400, "h": 3_600, "m": 60, "s": 1}


def strategy_file(strategy: Definition) -> str:
    """Return the text of a file that defines the same strategy. Raises BookError with what cannot be written."""
    file = _File()
    file.bind("quorum", quorum)
    mark = f"quorum.{strategy.role}({file.keywords(_options(strategy))})".removesuffix("()")
    function = inspect.unwrap(strategy.function)
    if inspect.isfunction(function) and not _is_installed(function.__module__):
        text = file.function(function, is_strategy=True)
    else:
        text = file.caller(strategy.function)
    imports = "\n".join(sorted(file.imports, key=lambda line: (line.startswith("from"), line)))
    parts = [imports, *file.definitions, f"@{mark}\n{text}"]
    return "\n\n\n".join(parts) + "\n"


def _options(strategy: Definition) -> dict[str, object]:
    """Return the arguments of the decorator that marks a strategy, without those that have their default."""
    if isinstance(strategy, PortfolioDefinition):
        every = f"{strategy.count} {strategy.unit}s" if strategy.count > 1 else strategy.unit
        return {"every": every} | ({"tolerance_pct": strategy.tolerance_pct} if strategy.tolerance_pct else {})
    if isinstance(strategy, ColumnsDefinition):
        own = fields(strategy)[len(fields(Definition)) :]
        options = {x.name: value for x in own if (value := getattr(strategy, x.name)) and value != x.default}
        spelling = {name: label for name, label in strategy.spelling.items() if label != base_of(name)}
        return {name: value for name, value in (options | {"spelling": spelling}).items() if value}

    options = {} if strategy.reenters is None else {"reenter": strategy.reenters}
    if strategy.every_s:
        unit = next(unit for unit, seconds in _UNITS.items() if not strategy.every_s % seconds)
        options["every"] = f"{strategy.every_s // _UNITS[unit]}{unit}"
    return options


class _File:
    """The imports and definitions of a strategy's file. A definition comes after those that it uses."""

    def __init__(self) -> None:
        self.imports: set[str] = set()
        self.definitions: list[str] = []
        self._bound: dict[str, object] = {}

    def bind(self, name: str, value: object) -> str:
        """Add what gives a name its value, and return the name."""
        if name in self._bound:
            if self._bound[name] is not value and repr(self._bound[name]) != repr(value):
                raise BookError(f"it uses two different things that are both called `{name}`; rename one")
            return name
        self._bound[name] = value

        if isinstance(value, ModuleType):
            _check_importable(value)
            self.imports.add(f"import {value.__name__}" + (f" as {name}" if name != value.__name__ else ""))
        elif origin := _origin(value):
            module, own = origin
            self.imports.add(f"from {module} import {own}" + (f" as {name}" if name != own else ""))
        elif inspect.isclass(value):
            self._define(name, value.__name__, self._with_names(class_source(value)))
        elif inspect.isfunction(function := _unwrapped(value)):
            self._define(name, function.__name__, self.function(function, name))
        else:
            self.definitions.append(f"{name} = {self.value(value, name)}")
        return name

    def _define(self, name: str, own_name: str, text: str) -> None:
        is_alias = own_name.isidentifier() and name != own_name
        self.definitions += [text, f"{name} = {own_name}"] if is_alias else [text]

    def function(self, function: Any, name: str = "strategy", *, is_strategy: bool = False) -> str:
        """Return the text that defines a function, and bind what it uses. A lambda becomes a function called `name`."""
        source = function_source(function, name)
        node = deepcopy(source.node)
        if is_strategy:
            node.decorator_list = [each for each in node.decorator_list if not _is_mark(each)]

        # A default was computed when the function was defined, from variables that may have changed since.
        parameters = [*node.args.posonlyargs, *node.args.args][::-1]
        for back, value in enumerate(reversed(function.__defaults__ or ())):
            written = node.args.defaults[~back]
            node.args.defaults[~back] = self._default(written, value, parameters[back].arg, source.namespace)
        for place, parameter in enumerate(node.args.kwonlyargs):
            if written := node.args.kw_defaults[place]:
                value = function.__kwdefaults__[parameter.arg]
                node.args.kw_defaults[place] = self._default(written, value, parameter.arg, source.namespace)
        return self._with_names(source.changed_to(node))

    def _default(self, written: ast.expr, value: object, name: str, namespace: Mapping[str, object]) -> ast.expr:
        if not any(isinstance(each, ast.Name) for each in ast.walk(written)):
            return written
        if isinstance(value, Series):
            is_same = repr(_evaluated(written, namespace)) == repr(value)
        else:
            is_same = isinstance(written, ast.Call) and not isinstance(value, int | float | str)  # as in `State()`
        return written if is_same else ast.parse(self.value(value, name), mode="eval").body

    def caller(self, function: Any) -> str:
        """Return the text of a function that only calls a `partial` or the like, with the same parameters."""
        given = inspect.signature(function, annotation_format=Format.FORWARDREF).parameters.values()
        first, *others = (each for each in given if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD))
        required = [each.name for each in others if each.default is each.empty]
        defaults = self.keywords({each.name: each.default for each in others if each.default is not each.empty})
        parameters = ", ".join(filter(None, (first.name, *required, defaults)))
        passed = ", ".join((first.name, *(f"{each.name}={each.name}" for each in others)))
        return f"def strategy({parameters}):\n    return {self.value(function, 'rule')}({passed})"

    def _with_names(self, source: Source) -> str:
        """Bind the outer names that some source uses, and return its text."""
        for name in dict.fromkeys(_outer_names(symtable(source.text, "strategy.py", "exec"))):
            if name in source.namespace and name != source.node.name:
                self.bind(name, source.namespace[name])

        # `import scipy.stats` binds only `scipy`.
        for dotted in {ast.unparse(each) for each in ast.walk(source.node) if isinstance(each, ast.Attribute)}:
            if dotted in sys.modules and f"import {dotted.partition('.')[0]}" in self.imports:
                self.imports.add(f"import {dotted}")
        return source.text

    def keywords(self, values: Mapping[str, object]) -> str:
        """Return the keyword arguments of a call."""
        return ", ".join(f"{name}={self.value(value, name)}" for name, value in values.items())

    def value(self, value: Any, name: str) -> str:
        """Return an expression for a value. `name` is what the user calls it, or what it is a part of."""
        if isinstance(value, np.generic):
            value = value.item()
        if isinstance(value, float) and not isfinite(value):
            return f'float("{value}")'
        if value is None or type(value) in (bool, int, float, str, range):
            return repr(value)
        if origin := _origin(value):
            return self.bind(origin[1], value)
        if inspect.isclass(value) or inspect.isfunction(_unwrapped(value)):
            own = _unwrapped(value).__name__
            return self.bind(own if own.isidentifier() else f"function_{len(self._bound)}", value)
        if isinstance(value, Series):
            return self._series(value, name)
        return self._collection(value, name) or self._instance(value, name)

    def _collection(self, value: Any, name: str) -> str:
        """Return an expression for a short list, tuple, set, dict, array or series; "" for anything else."""
        kind = type(value)
        if kind is np.ndarray and value.size <= MAX_ITEMS:
            return f"{self.bind('numpy', np)}.array({self.value(value.tolist(), name)}, {value.dtype.str!r})"
        if f"{kind.__module__.partition('.')[0]}.{kind.__name__}" == "pandas.Series" and _is_by_name(value):
            return f"{self.bind('pandas', sys.modules['pandas'])}.Series({self.value(value.to_dict(), name)})"
        if kind not in (list, tuple, set, frozenset, dict) or len(value) > MAX_ITEMS:
            return ""
        if kind is dict:
            return "{" + ", ".join(f"{self.value(k, name)}: {self.value(x, name)}" for k, x in value.items()) + "}"
        items = [self.value(each, name) for each in value]
        if kind is tuple:
            return f"({', '.join(items)}{',' if len(items) == 1 else ''})"
        return f"[{', '.join(items)}]" if kind is list else f"{kind.__name__}([{', '.join(sorted(items))}])"

    def _instance(self, value: Any, name: str) -> str:
        """Return a call that builds an object which is only its fields."""
        if isinstance(value, partial):
            arguments = [*(self.value(each, name) for each in (value.func, *value.args)), self.keywords(value.keywords)]
            inside = ", ".join(filter(None, arguments))
        elif isinstance(value, tuple) and hasattr(value, "_asdict"):
            inside = self.keywords(value._asdict())
        elif is_dataclass(value) or isinstance(value, SimpleNamespace):
            names = [each.name for each in fields(value) if each.init] if is_dataclass(value) else vars(value)
            inside = self.keywords({each: getattr(value, each) for each in names})
        elif isinstance(value, date | time | timedelta | Decimal):  # those of pandas too
            inside = repr(value).partition("(")[2].removesuffix(")")
        else:
            raise BookError(
                f"it uses `{name}`, a {type(value).__name__} that cannot be written into a file; pass data as a column"
                " of `bars` or in `series`, and load a fitted model with @columns(files=[...])"
            )
        return f"{self.value(type(value), name)}({inside})"

    def _series(self, series: Series, name: str) -> str:
        kind = series.definition
        arguments = [self.value(each, name) for each in series.arguments]
        if isinstance(kind, str):
            return f"{self.bind('Series', Series)}({kind!r}, {self.value(series.arguments, name)})"
        if kind.name in _OPERATORS:
            return "(" + f" {_OPERATORS[kind.name]} ".join(arguments) + ")"
        return f"{self.value(kind, name)}({', '.join(arguments)})"


def _unwrapped(value: Any) -> Any:
    """Return the function behind a decorator. Anything else is returned as it is."""
    if isinstance(value, Definition):
        value = value.function
    return inspect.unwrap(value) if callable(value) else value


def _is_by_name(series: Any) -> bool:
    """Return whether a pandas series is a setting for each symbol, such as weights, and not data over time."""
    return all(isinstance(label, str) for label in series.index)


def _is_mark(decorator: ast.expr) -> bool:
    called = decorator.func if isinstance(decorator, ast.Call) else decorator
    return ast.unparse(called).rpartition(".")[2] in _MARKS


def _evaluated(expression: ast.expr, namespace: Mapping[str, object]) -> object:
    """Return what a default such as `sma(n)` is now, or MISSING if it fails."""
    try:
        return eval(ast.unparse(expression), dict(namespace))  # noqa: S307 - the user's own, which has run before
    except Exception:  # noqa: BLE001 - whatever it raises, its value is written in its place
        return MISSING


def _outer_names(scope: SymbolTable) -> Iterator[str]:
    """Yield the global names that a scope, or one inside it, reads."""
    yield from (each.get_name() for each in scope.get_symbols() if each.is_referenced() and each.is_global())
    for inner in scope.get_children():
        yield from _outer_names(inner)


def _origin(value: object) -> tuple[str, str] | None:
    """Return the installed module from which a function, class or indicator can be imported, and its name there."""
    if not (callable(value) or isinstance(value, Series)):
        return None
    for name in indicators.__all__:
        if getattr(indicators, name) is value:
            return indicators.__name__, name
    if isinstance(value, Series):
        return None

    named = value.function if isinstance(value, Definition) else value
    name = getattr(named, "__name__", "")
    home = getattr(named, "__module__", None) or type(named).__module__
    for module in home.partition(".")[0].lstrip("_"), home:
        if _is_installed(module) and getattr(sys.modules[module], name, None) is value:
            return module, name
    return None


def _is_installed(module: str) -> bool:
    """Return whether a module is Python's, Quorum's or a library's. The user's own code is copied instead."""
    package = module.partition(".")[0]
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    is_library = not {"site-packages", "dist-packages"}.isdisjoint(Path(file).parts)
    is_known = package in sys.stdlib_module_names or package == quorum.__name__ or is_library
    return module in sys.modules and is_known and package != "__main__"


def _check_importable(module: ModuleType) -> None:
    """Raise BookError for a module that Python finds only because it lies beside the notebook or the script."""
    package = sys.modules[module.__name__.partition(".")[0]]
    place = Path(next(iter(getattr(package, "__path__", ())), None) or getattr(package, "__file__", None) or "/")
    if not _is_installed(package.__name__) and place.resolve().parent in (Path.cwd(), Path(sys.path[0]).resolve()):
        raise BookError(
            f"it uses your module `{module.__name__}`, which is not installed; install it, or write"
            f" `from {module.__name__} import NAME`, so that what it uses can be copied"
        )
