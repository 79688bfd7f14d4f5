"""Finds whatever could make a strategy file answer differently the second time, by reading its syntax.

What passes can reach no clock, file, network or random number, and keeps no state that a snapshot would miss. This is
no sandbox: a file can still use up memory or time. A name is trusted to mean what it usually does only if the file
binds it nowhere. What only values can show is left to `strategies.guards` and `strategies.load`.
"""

from __future__ import annotations

import ast
import builtins
from collections.abc import Collection, Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from keyword import iskeyword

STATE = "keep state in a named tuple, as a parameter of the rule"
RECURSION = "calls itself, which may never end; use a loop"
_BANNED: dict[tuple[type[ast.AST], ...], str] = {
    (ast.Global, ast.Nonlocal): f"a shared variable would be lost in a restart; {STATE}",
    (ast.Try, ast.TryStar, ast.With): "`try` and `with` could hide a failure; test the condition with `if`",
    (ast.Yield, ast.YieldFrom, ast.AsyncFunctionDef, ast.Await): f"a generator or coroutine has hidden state; {STATE}",
    (ast.Set, ast.SetComp): "the order of a set differs from run to run; use a tuple",
    (ast.MatchClass,): "a class pattern can reach into objects; use `if`",
    (ast.Delete,): "`del` could hide state; remove it",
}
_KNOWN = frozenset(
    """
    Module FunctionDef ClassDef Return Assign AugAssign AnnAssign For While If Match Raise Assert Import ImportFrom Expr
    Pass Break Continue BoolOp NamedExpr BinOp UnaryOp Lambda IfExp Dict ListComp DictComp GeneratorExp Compare Call
    FormattedValue JoinedStr Constant Attribute Subscript Starred Name List Tuple Slice MatchValue MatchSingleton
    MatchSequence MatchMapping MatchStar MatchAs MatchOr arg keyword alias
    """.split()
)
"""The syntax that a file may use. Whatever a later Python adds is refused until somebody has thought about it."""
_MODULES = {
    "time datetime calendar zoneinfo": "reads the clock; use bar.time, bar.hour or bar.weekday",
    "random secrets uuid": "is random, so no audit could repeat the rule",
    "socket ssl http urllib requests httpx aiohttp ccxt": "reaches the network; bring data in as events",
    "os sys io pathlib shutil subprocess tempfile pickle sqlite3 csv": "reaches files; pass numbers in `with`",
    "numpy pandas polars scipy statistics talib sklearn xgboost lightgbm torch onnxruntime": (
        "may compute other bits on another machine; use quorum.indicators and math, or write a @model"
    ),
}
_BUILTINS = {
    "open input": "reads from outside; pass numbers in `with`",
    "print": "writes outside the log; return Want(position, reason=...) instead",
    "id hash set frozenset": "differs from run to run",
}
_INTERNAL = ("_", "gi_", "cr_", "ag_", "tb_", "co_", "f_back", "f_code", "f_locals", "f_globals", "f_builtins")
_REACHING = frozenset("format format_map function mro encode to_bytes".split())
"""Attributes that read others by name, or lead to classes, codecs or bare functions. A test follows all others."""
Problem = tuple[int, str]


def problems(tree: ast.Module, modules: Mapping[str, Collection[str]], allowed: Collection[str]) -> list[Problem]:
    """Return each problem with its line. `modules` has the names that may be imported, `allowed` the built-ins."""
    found = [*_imports(tree, modules), *_names(tree, allowed), *_definitions(tree), *_recursion(tree)]
    found += [*_records(tree), *_places(tree), *_indexes(tree), *_views(tree)]
    placed = (node for node in ast.walk(tree) if hasattr(node, "lineno"))  # the others are parts of these
    found += [(node.lineno, reason) for node in placed if (reason := _syntax(node))]
    return sorted(set(found))


def _reason(table: Mapping[str, str], name: str, otherwise: str) -> str:
    return next((reason for names, reason in table.items() if name in names.split()), otherwise)


def _imports(tree: ast.Module, modules: Mapping[str, Collection[str]]) -> Iterator[Problem]:
    used: list[tuple[int, str, str]] = []
    aliases: dict[str, str] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            used += [(node.lineno, each.name, "") for each in node.names]
            aliases |= {each.asname or each.name: each.name for each in node.names if each.name in modules}
        elif isinstance(node, ast.ImportFrom):
            used += [(node.lineno, "." * node.level + (node.module or ""), each.name) for each in node.names]
        elif isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id in aliases:
            used.append((node.lineno, aliases[node.value.id], node.attr))
    for line, module, name in used:
        if module not in modules:
            otherwise = "cannot be imported; a strategy file may use quorum, quorum.indicators, math and typing"
            yield line, f"`{module}` {_reason(_MODULES, module.partition('.')[0], otherwise)}"
        elif name and name not in modules[module]:
            yield line, f"`{name}` cannot be imported from {module}; choose from {', '.join(sorted(modules[module]))}"


def _bindings(tree: ast.Module) -> Iterator[tuple[int, str, ast.AST]]:
    """Yield each name that the file binds, in any scope, with its line and its syntax."""
    for node in ast.walk(tree):
        match node:
            case (
                ast.Name(id=name, ctx=ast.Store())
                | ast.arg(arg=name)
                | ast.FunctionDef(name=name)
                | ast.ClassDef(name=name)
                | ast.MatchAs(name=str(name))
                | ast.MatchStar(name=str(name))
                | ast.MatchMapping(rest=str(name))
                | ast.alias(asname=str(name))
                | ast.alias(name=name)
            ):
                yield node.lineno, name.partition(".")[0], node


def _calls(tree: ast.Module, functions: str, method: str = "") -> Iterator[ast.Call]:
    """Yield the calls of these built-in functions, and of this method, unless the file may have replaced them."""
    bound = {name for _, name, _ in _bindings(tree)}
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name(id=name)) if name in functions.split() and name not in bound:
                yield node
            case ast.Call(func=ast.Attribute(attr=name)) if name == method and name not in bound:
                yield node


def _names(tree: ast.Module, allowed: Collection[str]) -> Iterator[Problem]:
    """Yield names that are reserved, or that nothing defines."""
    known = {name for name in allowed if not name.startswith("__")}
    for line, name, node in _bindings(tree):
        known.add(name)
        is_renamed = not isinstance(node, ast.alias) or node.asname
        # Python reads letters of full width as plain ones, so a name can equal a keyword.
        if name.startswith("__") or iskeyword(name) or (name in ("NamedTuple", "typing") and is_renamed):
            yield line, f"`{name}` is reserved; choose another name"
    for node in ast.walk(tree):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) and node.id not in known:
            otherwise = "is not available to a strategy" if hasattr(builtins, node.id) else "is not defined"
            yield node.lineno, f"`{node.id}` {_reason(_BUILTINS, node.id, otherwise)}"


def _definitions(tree: ast.Module) -> Iterator[Problem]:
    """Yield functions that could capture variables and outlive them, and names defined twice."""
    sort_keys = [x.value for call in _calls(tree, "sorted min max", "sort") for x in call.keywords if x.arg == "key"]
    top = [
        node for each in tree.body if not isinstance(each, ast.FunctionDef | ast.ClassDef) for node in ast.walk(each)
    ]
    names = {node.id for node in top if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    names |= {node.asname or node.name for node in top if isinstance(node, ast.alias)}
    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.ClassDef | ast.Lambda) and node not in (*tree.body, *sort_keys):
            yield node.lineno, "a closure can hide state; define each function with `def` at the top of the file"
        elif isinstance(node, ast.FunctionDef | ast.ClassDef):
            if node.name in names:
                yield node.lineno, f"`{node.name}` is defined twice; rename or remove one"
            names.add(node.name)


def _records(tree: ast.Module) -> Iterator[Problem]:
    """Yield classes that are more than a docstring and fields."""
    for node in (each for each in tree.body if isinstance(each, ast.ClassDef)):
        bases = [ast.unparse(base).removeprefix("typing.") for base in node.bases]
        if bases != ["NamedTuple"] or node.keywords or node.decorator_list or not all(map(_is_field, node.body)):
            yield node.lineno, f"`{node.name}` could hide state; a class must be a NamedTuple with only fields"


def _is_field(statement: ast.stmt) -> bool:
    match statement:
        case ast.AnnAssign(target=ast.Name(id=name), simple=1):
            return not name.startswith("_") and not any(isinstance(x, ast.NamedExpr) for x in ast.walk(statement))
    return isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)


def _recursion(tree: ast.Module) -> Iterator[Problem]:
    functions = {node.name: node for node in tree.body if isinstance(node, ast.FunctionDef)}
    calls = {
        name: [ast.unparse(node.func) for line in each.body for node in ast.walk(line) if isinstance(node, ast.Call)]
        for name, each in functions.items()
    }
    try:
        TopologicalSorter(calls).prepare()
    except CycleError as error:
        name = error.args[1][0]
        yield functions[name].lineno, f"`{name}` {RECURSION}"


def _places(tree: ast.Module) -> Iterator[Problem]:
    """Yield comparisons of `bar.instrument` with a name, which Python would find unequal without a word."""
    texts: set[str] = set()

    def has_text(node: ast.AST) -> bool:
        parts = list(ast.walk(node))
        is_named = any(isinstance(each, ast.Name) and each.id in texts for each in parts)
        return is_named or any(isinstance(each, ast.Constant) and isinstance(each.value, str) for each in parts)

    for node in ast.walk(tree):
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Constant | ast.Tuple) and has_text(node.value):
            texts.update(each.id for each in ast.walk(node.targets[0]) if isinstance(each, ast.Name))
        sides = [node.left, *node.comparators] if isinstance(node, ast.Compare) else []
        if "bar.instrument" in map(ast.unparse, sides) and any(map(has_text, sides)):
            yield sides[0].lineno, "`bar.instrument` is a place in the book, not a name; compare it with 0, 1, ..."


def _indexes(tree: ast.Module) -> Iterator[Problem]:
    """Yield uses of `bar.instrument` that may take it for a place in `across`, which would be another instrument's."""
    nodes = list(ast.walk(tree))
    if any(getattr(node, field, "") == "across" for node in nodes for field in ("id", "attr")):
        tests = [x.left for x in nodes if isinstance(x, ast.Compare) and isinstance(x.comparators[0], ast.Constant)]
        for node in nodes:
            if isinstance(node, ast.Attribute) and node not in tests and ast.unparse(node) == "bar.instrument":
                yield node.lineno, "`bar.instrument` is no place in `across`; take the own value as another parameter"


def _syntax(node: ast.AST) -> str:
    match node:
        case ast.Attribute(ctx=ast.Store()):
            return f"setting `{node.attr}` on an object would hide state; {STATE}"
        case ast.Attribute(attr=name) if name in _REACHING or (name.startswith(_INTERNAL) and name != "_replace"):
            return f"`.{name}` can reach into the interpreter, where later bars are; use only the rule's parameters"
        case ast.Compare() if any(map(_is_identity, node.ops, node.comparators)):
            return "`is` may differ for equal numbers; use `==`"
        case ast.Constant(value=bytes() | complex()):
            return "bytes and complex numbers are not available to a strategy; use texts and floats"
    kind = type(node).__name__
    unknown = "" if kind in _KNOWN else f"this syntax ({kind}) is not available to a strategy"
    return next((reason for kinds, reason in _BANNED.items() if isinstance(node, kinds)), unknown)


def _is_identity(operator: ast.cmpop, right: ast.expr) -> bool:
    return isinstance(operator, ast.Is | ast.IsNot) and not (isinstance(right, ast.Constant) and right.value is None)


def _views(tree: ast.Module) -> Iterator[Problem]:
    """Yield views of a dict that are not used up at once. Combining one gives a set."""
    nodes = list(ast.walk(tree))
    used = [node.iter for node in nodes if isinstance(node, ast.For | ast.comprehension)]
    used += [call.args[0] for call in _calls(tree, "sorted min max list tuple") if len(call.args) == 1]
    harmless = {node.func for node in used if isinstance(node, ast.Call)}
    for node in nodes:
        if isinstance(node, ast.Attribute) and node.attr in ("keys", "items") and node not in harmless:
            yield node.lineno, f"`.{node.attr}()` is a set, whose order differs from run to run; wrap it in `tuple()`"
