"""Imports ccxt so that it loads an exchange only when that is first used. Import `ccxt` from here.

Each of ccxt's three packages imports about a hundred exchanges. Here the same `__init__.py` runs without those imports.
Any statement that is not recognized runs as usual, so a new layout of ccxt can cost time, but nothing else. A later
`import ccxt` gets the same package; after an earlier one, this module changes nothing.
"""

from __future__ import annotations

import ast
import sys
from difflib import get_close_matches
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from types import ModuleType
from typing import Any

NEAR = 0.8
"""Similarity from which a name counts as a mistyped exchange: `krakn` does, `cme` does not."""


class _Package(ModuleType):
    """A package of ccxt whose attributes include the class of each exchange."""

    def __getattr__(self, name: str) -> object:
        if name not in vars(self).get("exchanges", ()):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return getattr(import_module(f"{self.__name__}.{name}"), name)

    def __setattr__(self, name: str, value: object) -> None:
        """Python binds an imported module to its package. ccxt expects the exchange's class under that name."""
        is_exchange = isinstance(value, ModuleType) and name in vars(self).get("exchanges", ())
        super().__setattr__(name, getattr(value, name) if is_exchange else value)


def _import_lazily(name: str) -> ModuleType:
    spec = None if name in sys.modules else find_spec(name)
    if spec is None or not (spec.origin or "").endswith(".py"):
        return import_module(name)
    tree = ast.parse(Path(spec.origin or "").read_bytes())
    lists = (each for each in tree.body if isinstance(each, ast.Assign) and isinstance(each.value, ast.List))
    listed = next((each.value for each in lists if ast.unparse(each.targets[0]) == "exchanges"), None)
    deferred = {f"from {name}.{each} import {each}" for each in (ast.literal_eval(listed) if listed else ())}
    tree.body = [each for each in tree.body if ast.unparse(each) not in deferred]
    package = sys.modules[name] = module_from_spec(spec)
    package.__class__ = _Package
    try:
        exec(compile(tree, spec.origin or "", "exec"), vars(package))  # noqa: S102 - what `import` would run
    except BaseException:
        del sys.modules[name]
        raise
    return package


ccxt: Any = _import_lazily("ccxt")
ccxt.async_support = _import_lazily("ccxt.async_support")
ccxt.pro = _import_lazily("ccxt.pro")


def exchange_like(name: str) -> str:
    """Return the id of the exchange of which `name` may be a misspelling, or an empty string if there is none."""
    return "".join(get_close_matches(name.lower(), ccxt.exchanges, 1, NEAR))
