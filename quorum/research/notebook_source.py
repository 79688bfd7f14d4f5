"""Finds the source of a function or class that was defined in a notebook's cell or a script."""

import ast
import dis
import inspect
import linecache
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from copy import copy
from functools import lru_cache
from textwrap import dedent
from types import CodeType
from typing import Any, NamedTuple

from quorum.schemas.errors import BookError


class Source(NamedTuple):
    """A definition as a syntax tree and as text, and the values of the names around it."""

    node: Any
    undecorated: str
    """As the user wrote it, with its comments."""
    namespace: Mapping[str, object]

    @property
    def text(self) -> str:
        """The definition with its decorators."""
        return "".join(f"@{ast.unparse(each)}\n" for each in self.node.decorator_list) + self.undecorated

    def changed_to(self, node: ast.FunctionDef) -> Source:
        """Return a function with other decorators or defaults. Only new defaults cost it its comments."""
        if ast.dump(node.args) == ast.dump(self.node.args):
            return self._replace(node=node)
        return self._replace(node=node, undecorated=_unparsed(node))


def function_source(function: Any, name: str) -> Source:
    """Return a function's source. A lambda becomes a function called `name`. Raises BookError if there is none."""
    code = function.__code__
    text = "".join(linecache.getlines(code.co_filename, function.__globals__))
    found = [node for node in _definitions(text) if _is_source_of(node, code)]
    if not found:
        raise _unknown(function.__name__)
    namespace = function.__globals__ | inspect.getclosurevars(function).nonlocals

    node: Any = found[-1]  # of lambdas within each other, the innermost
    if isinstance(node, ast.FunctionDef):
        return Source(node, _as_written(node, text), namespace)
    named = ast.parse(f"def {name}({ast.unparse(node.args)}): return ({ast.unparse(node.body)})").body[0]
    return Source(named, ast.unparse(named), namespace)


def class_source(defined: type) -> Source:
    """Return the source of a class. Raises BookError if there is none.

    A class does not know its cell, so the newest cell that defines its name counts.
    """
    module = sys.modules.get(defined.__module__)
    own_file = getattr(module, "__file__", None)
    cells = [name for name in reversed(linecache.cache) if "ipykernel" in name or name.startswith("<")]
    for file in [own_file] if own_file else cells:
        text = "".join(linecache.getlines(file))
        for node in reversed(_definitions(text)):
            if isinstance(node, ast.ClassDef) and node.name == defined.__name__:
                return Source(node, _as_written(node, text), vars(module))
    raise _unknown(defined.__name__)


def _unknown(name: str) -> BookError:
    return BookError(f"Python has not kept the source of `{name}`; define it in a notebook's cell or in a file")


@lru_cache(maxsize=16)
def _definitions(text: str) -> list[ast.FunctionDef | ast.Lambda | ast.ClassDef]:
    with suppress(SyntaxError):  # the file has been edited since it ran
        nodes = ast.walk(ast.parse(text))
        return [each for each in nodes if isinstance(each, ast.FunctionDef | ast.Lambda | ast.ClassDef)]
    return []


def _is_source_of(node: ast.stmt | ast.expr, code: CodeType) -> bool:
    if isinstance(node, ast.FunctionDef):
        first_line = node.decorator_list[0].lineno if node.decorator_list else node.lineno
        return (node.name, first_line) == (code.co_name, code.co_firstlineno)
    if not isinstance(node, ast.Lambda) or (code.co_name, code.co_firstlineno) != ("<lambda>", node.lineno):
        return False

    # A line may have several lambdas.
    body = node.body
    return all((body.lineno, body.col_offset) <= at < (body.end_lineno, body.end_col_offset) for at in _places(code))


def _places(code: CodeType) -> Iterator[tuple[int, int]]:
    """Yield the line and column of each instruction that computes something."""
    for instruction in dis.get_instructions(code):
        line, _, column, end_column = instruction.positions or (None,) * 4
        if line and column is not None and end_column and instruction.opname != "RETURN_VALUE":
            yield line, column


def _as_written(node: ast.FunctionDef | ast.ClassDef, text: str) -> str:
    """Return a definition without its decorators. It keeps its comments, unless dedenting would change a string."""
    written = dedent("\n".join(text.split("\n")[node.lineno - 1 : node.end_lineno]))
    with suppress(SyntaxError):
        if ast.unparse(ast.parse(written)) == _unparsed(node):
            return written
    return _unparsed(node)


def _unparsed(node: ast.FunctionDef | ast.ClassDef) -> str:
    bare = copy(node)
    bare.decorator_list = []
    return ast.unparse(bare)
