"""Rewrites a strategy file's syntax so that it checks, as it runs, what `strategies.purity` cannot see by reading it.

Loops count their turns, `**` is exact, and only values become text. Trees are rewritten as trees: no text of the file
is ever parsed a second time, when it could mean something else.
"""

from __future__ import annotations

import ast
import re
import threading
from copy import copy
from sys import _getframe
from typing import Any, NamedTuple, TypeVar

from quorum.agents.series import exact
from quorum.agents.series.evaluate import USER_FILE
from quorum.agents.series.portfolio import Returned
from quorum.strategies.nan_ordering import known_keys, sort
from quorum.strategies.purity import RECURSION

MAX_TURNS = 100_000
"""Maximum number of loop iterations in one call of a function. A count, unlike a timer, ends at the same point in an
audit."""
MAX_NESTED_TURNS = 1_000_000
TOO_LONG = f"a loop runs more than {MAX_TURNS:,} times in one call; make sure that it ends"
TOO_LONG_NESTED = f"nested loops run more than {MAX_NESTED_TURNS:,} times in one call; shorten them"
_SCALARS = frozenset((float, int, bool, str, range, type(None)))
Tree = TypeVar("Tree", bound=ast.AST)


def _turn(turns: int) -> int:
    if turns >= MAX_TURNS:
        raise ValueError(TOO_LONG)
    return turns + 1


class _Budget(threading.local):
    """Counts the turns of all loops and comprehensions in one call of a rule or indicator, and in its helpers."""

    left = 0

    def enter(self) -> None:
        """Start counting again if Quorum has called the function that asks. Raises ValueError if it called itself."""
        called_by = _getframe(2).f_code
        if not called_by.co_filename.startswith(USER_FILE) and called_by is not known_keys.__code__:
            self.left = MAX_NESTED_TURNS
            return
        own, caller = _getframe(1).f_code, _getframe(1).f_back
        while caller:
            if caller.f_code is own:  # the depth at which Python would stop differs from host to host
                raise ValueError(f"`{own.co_name}` {RECURSION}")
            caller = caller.f_back

    def spend(self) -> bool:
        self.left -= 1
        if self.left < 0:
            raise ValueError(TOO_LONG_NESTED)
        return True


def plain(value: Any) -> Any:
    """Return a value that may become text. Raises TypeError for others: their text would contain an address."""
    if type(value) not in _SCALARS:
        if not isinstance(value, tuple | list | dict):
            raise TypeError(f"a {type(value).__name__} is not a number or a text; as text it differs from run to run")
        for part in value.items() if isinstance(value, dict) else value:
            plain(part)
    return value


_budget = _Budget()
HOOKS = {
    "__enter__": _budget.enter,
    "__plain__": plain,
    "__power__": exact.power,
    "__record__": NamedTuple,
    "__returned__": Returned,
    "__sort__": sort,
    "__spend__": _budget.spend,
    "__turn__": _turn,
}
"""What rewritten code calls. A file cannot bind or read such a name."""


def name_of(name: str) -> ast.Name:
    """Return the syntax that reads a variable."""
    return ast.Name(name, ast.Load())


def call_of(function: str, *arguments: ast.expr) -> ast.Call:
    """Return the syntax that calls a function."""
    return ast.Call(name_of(function), list(arguments), [])


def assignment(name: str, value: ast.expr) -> ast.Assign:
    """Return the syntax that sets a variable."""
    return ast.Assign([ast.Name(name, ast.Store())], value)


def guarded(tree: Tree) -> Tree:
    """Rewrite a tree so that it counts the turns of its loops, computes `**` exactly, and has no annotations."""
    rewritten: Tree = ast.fix_missing_locations(_Guard().visit(tree))
    return rewritten


def guarded_file(tree: ast.Module) -> ast.Module:
    """Rewrite a whole file for plain Python: as `guarded` does, and with the guards that compiled code needs not."""
    for node in list(ast.walk(tree)):
        match node:
            case ast.ClassDef():
                node.bases = [name_of("__record__")]
            case ast.FunctionDef(decorator_list=[mark]) if re.match(r"(quorum\.)?portfolio\b", ast.unparse(mark)):
                for each in ast.walk(node):
                    if isinstance(each, ast.Return) and each.value:
                        each.value = call_of("__returned__", each.value, ast.Constant(each.lineno))
            case ast.Call(func=ast.Attribute(attr="sort", value=values)):
                node.func, node.args = name_of("__sort__"), [values, *node.args]
            case ast.FormattedValue() | ast.AugAssign(op=ast.Mod()):
                node.value = call_of("__plain__", node.value)
            case ast.BinOp(op=ast.Mod()) if not isinstance(node.right, ast.Constant):
                node.right = call_of("__plain__", node.right)
    _share_budget(tree)
    return guarded(tree)


def _share_budget(tree: ast.Module) -> None:
    """Make all loops spend one budget, and guard the functions that can be called other than by their names."""
    nodes = list(ast.walk(tree))
    loops = [node for node in nodes if isinstance(node, ast.For | ast.While | ast.comprehension)]
    for loop in loops:
        if isinstance(loop, ast.comprehension):
            loop.ifs.insert(0, call_of("__spend__"))
        else:
            loop.body.insert(0, ast.Expr(call_of("__spend__")))
    called = {node.func for node in nodes if isinstance(node, ast.Call)}
    passed_on = {node.id for node in nodes if isinstance(node, ast.Name) and node not in called}
    functions = [node for node in tree.body if isinstance(node, ast.FunctionDef)]
    if loops or any(function.name in passed_on for function in functions):
        _begin_with(ast.Expr(call_of("__enter__")), tree)
        for function in (each for each in functions if each.decorator_list or each.name in passed_on):
            _begin_with(ast.Expr(call_of("__enter__")), function)


def _begin_with(statement: ast.stmt, block: ast.FunctionDef | ast.Module) -> None:
    """Insert a statement after the docstring and the imports from `__future__`, which must come first."""
    futures = sum(isinstance(each, ast.ImportFrom) and each.module == "__future__" for each in block.body)
    block.body.insert(futures + (ast.get_docstring(block) is not None), statement)


class _Guard(ast.NodeTransformer):
    def visit(self, node: ast.AST) -> Any:
        self.generic_visit(node)
        match node:
            case ast.FunctionDef():
                node.returns = None
                _begin_with(assignment("__turns__", ast.Constant(0)), node)
            case ast.arg():
                node.annotation = None
            case ast.AnnAssign():
                node.annotation = ast.Constant(None)
            case ast.For() | ast.While():
                node.body.insert(0, assignment("__turns__", call_of("__turn__", name_of("__turns__"))))
            case ast.BinOp(op=ast.Pow()):
                return ast.copy_location(call_of("__power__", node.left, node.right), node)
            case ast.AugAssign(op=ast.Pow()):
                before = copy(node.target)
                before.ctx = ast.Load()
                return ast.copy_location(ast.Assign([node.target], call_of("__power__", before, node.value)), node)
        return node
