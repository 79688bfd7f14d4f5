"""Translates the functions of a graph for numba, or says why compiled code might not equal plain Python.

A twin is built from the syntax tree that `strategies.purity` has seen, never from text.
"""

# ruff: noqa: E402

from __future__ import annotations

import ast
import builtins
import inspect
from collections.abc import Mapping
from types import FunctionType, ModuleType
from typing import Any

from quorum.runtime.jit import load_numba

numba = load_numba()  # before anything else imports it

from numba.core import compiler, compiler_machinery, ir, types
from numba.core.analysis import compute_use_defs
from numba.core.typed_passes import NopythonTypeInference
from numba.core.untyped_passes import IRProcessing
from numba.extending import overload

from quorum.agents.series.define import Want
from quorum.agents.series.evaluate import NO_TERMS, USER_FILE, term
from quorum.agents.series.graph import Wanted, is_record
from quorum.strategies.guards import assignment, call_of, guarded, name_of
from quorum.strategies.load import BUILTINS, MODULES, definition_of
from quorum.strategies.nan_ordering import highest, lowest

INNER: dict[str, Any] = {"no_cpython_wrapper": True, "no_cfunc_wrapper": True}
"""For functions that only compiled code calls: they compile sooner without an entry for Python."""
OPTIONS: dict[str, Any] = {"error_model": "python", "boundscheck": True, "_nrt": True, **INNER}
"""Compiled code raises wherever Python would."""
MAX_FACTOR = 1_000
"""Largest constant by which compiled code may multiply an integer parameter, which has only 64 bits there."""
_SAME_BUILTINS = frozenset("abs bool enumerate float int len max min pow range sum zip ValueError".split())
_PYTHON_ONLY: dict[tuple[type[ast.AST], ...], str] = {
    (ast.JoinedStr,): "an f-string",
    (ast.List, ast.ListComp, ast.GeneratorExp): "a list or a comprehension",
    (ast.Dict, ast.DictComp): "a dict",
    (ast.LShift, ast.RShift, ast.Invert): "a bit operation",
    (ast.Lambda, ast.Match, ast.Starred, ast.Import, ast.ImportFrom): "`lambda`, `match`, `*` or `import`",
}


class NotCompiledError(Exception):
    """A function must run in plain Python. The message says why."""


class Translator:
    """Builds compiled twins of functions, and of the functions that they call. Numba compiles them on first use."""

    def __init__(self, tag: str) -> None:
        """`tag` tells this graph's machine code from that of others in the same process."""
        self._tag = tag
        self._twins: dict[tuple[FunctionType, bool], Any] = {}
        self.reasons = [""]
        """The constant reasons in the functions. Compiled code passes their indexes."""

    def twin(self, function: Any, *, is_rule: bool = False) -> Any:
        """Return a function's twin. A rule's twin returns its answer as a Wanted, and its state or None."""
        if (function, is_rule) not in self._twins:
            is_users = function.__code__.co_filename.startswith(USER_FILE)
            tree = _tree_of(function, is_users=is_users)
            parameters = inspect.signature(function).parameters
            records = {name: type(each.default) for name, each in parameters.items() if is_record(each.default)}
            scope = self._scope(function, tree, is_users=is_users)
            tree = _Rewriter(scope, records, self.reasons, is_rule=is_rule).rewritten(tree)
            scope |= {"__name__": __name__, "__answer__": _answer, "__term__": _term, "__number__": _number}
            scope |= {"__checked__": checked, "__builtins__": {} if is_users else vars(builtins)}
            program = compile(ast.Module([tree], []), "<twin>", "exec", dont_inherit=True, optimize=0)
            exec(program, scope)  # noqa: S102 - only defines the function
            made = scope[tree.name]
            made.__defaults__, made.__qualname__ = function.__defaults__, f"twin{len(self._twins)}_{self._tag}"
            self._twins[function, is_rule] = numba.njit(**OPTIONS, pipeline_class=_Strict if is_users else None)(made)
        return self._twins[function, is_rule]

    def _scope(self, function: FunctionType, tree: ast.FunctionDef, *, is_users: bool) -> dict[str, Any]:
        """Return the globals that a function reads, with twins in place of functions."""
        scope: dict[str, Any] = {}
        for name in sorted({node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}):
            if name in function.__code__.co_varnames:
                continue
            if name in function.__globals__:
                scope[name] = self._value(function.__globals__[name])
            elif is_users and name not in _SAME_BUILTINS and not name.startswith("__"):
                raise NotCompiledError(f"{function.__name__} uses `{name}`")
            elif is_users:
                scope[name] = self._value(BUILTINS[name])
        return scope

    def _value(self, value: object) -> object:
        if value is MODULES["math"]:
            module = ModuleType("math")
            vars(module).update({name: self._value(each) for name, each in vars(value).items()})
            return module
        return self.twin(value) if isinstance(value, FunctionType) and value not in (highest, lowest) else value


def _tree_of(function: FunctionType, *, is_users: bool) -> ast.FunctionDef:
    """Return a function's syntax without decorators, annotations and defaults."""
    tree = definition_of(function) if is_users else ast.parse(inspect.getsource(function)).body[0]
    if not isinstance(tree, ast.FunctionDef) or tree.args.kwonlyargs:
        raise NotCompiledError(f"{function.__name__} is not a plain function")
    tree.decorator_list, tree.returns, tree.args.defaults = [], None, []
    for node in ast.walk(tree.args):
        if isinstance(node, ast.arg):
            node.annotation = None
    for kinds, what in _PYTHON_ONLY.items() if is_users else ():
        if any(isinstance(node, kinds) for node in ast.walk(tree)):
            raise NotCompiledError(f"{function.__name__} uses {what}")
    return guarded(tree) if is_users else tree


class _Rewriter(ast.NodeTransformer):
    """Gives every record, and every answer of a rule, one type: floats."""

    def __init__(
        self, scope: dict[str, Any], records: Mapping[str, type], reasons: list[str], *, is_rule: bool
    ) -> None:
        """`records` are the types of the parameters that are named tuples."""
        self._scope, self._records, self._reasons, self._is_rule = scope, records, reasons, is_rule

    def rewritten(self, tree: ast.FunctionDef) -> ast.FunctionDef:
        if self._is_rule:
            tree.body.append(ast.Return(None))
        self.visit(tree)
        if self._is_rule:
            state = name_of(next(iter(self._records))) if self._records else ast.Constant(None)
            tree.body[:0] = assignment("__last__", name_of("last")), assignment("__state__", state)
        return ast.fix_missing_locations(tree)

    def visit_Return(self, node: ast.Return) -> ast.Return:
        value = node.value or ast.Constant(None)
        return ast.Return(self._returned(value) if self._is_rule else self.visit(value))

    def _returned(self, value: ast.expr, state: ast.expr | None = None) -> ast.expr:
        if isinstance(value, ast.IfExp):
            body, orelse = self._returned(value.body, state), self._returned(value.orelse, state)
            return ast.IfExp(self.visit(value.test), body, orelse)
        match value:
            case ast.BoolOp(op=ast.Or(), values=[ast.Name(id=name), other]):  # as in `last or Want(...)`
                return self._returned(ast.IfExp(name_of(name), name_of(name), other), state)
            case ast.Tuple(elts=[answer, remembered]) if self._records and not state:
                return self._returned(answer, self.visit(remembered))
        answer = call_of("__answer__", self.visit(value), name_of("__last__"))
        return ast.Tuple([answer, state or name_of("__state__")], ast.Load())

    def visit_Call(self, node: ast.Call) -> ast.expr:
        self.generic_visit(node)
        kind: Any
        match node.func:
            case ast.Name(id=name) if isinstance(self._scope.get(name), type) and hasattr(self._scope[name], "_fields"):
                kind = self._scope[name]
                defaults = kind._field_defaults
                values: dict[Any, ast.expr] = {field: self._constant(defaults.get(field)) for field in kind._fields}
                required = values.keys() - defaults.keys()
            case ast.Attribute(value=ast.Name(id=name), attr="_replace") if name in self._records and not node.args:
                kind, required = self._records[name], set()
                record = call_of("__checked__", name_of(name), self._constant(kind))
                values = {field: ast.Attribute(record, field, ast.Load()) for field in kind._fields}
            case _:
                return node
        given = dict([*zip(values, node.args, strict=False), *((each.arg, each.value) for each in node.keywords)])
        if not required <= given.keys() <= values.keys() or len(given) < len(node.args) + len(node.keywords):
            raise NotCompiledError(f"line {node.lineno}: the values do not fit the fields of {kind.__name__}")
        fields = list((values | given).values())
        if kind is not Want:
            return ast.Call(self._constant(kind), [call_of("__number__", each) for each in fields], [])
        terms = [call_of("__number__", fields[0]), *(call_of("__term__", each) for each in fields[1:-1])]
        reason = self._reason(given.get("reason", ast.Constant("")))
        return ast.Call(self._constant(Wanted), [*terms, ast.Constant(float(reason))], [])

    def _reason(self, node: ast.expr) -> int:
        if not isinstance(node, ast.Constant) or not isinstance(node.value, str):
            raise NotCompiledError("a reason is computed instead of written out")
        self._reasons.append(node.value)
        return len(self._reasons) - 1

    def _constant(self, value: object) -> ast.expr:
        name = f"__constant{len(self._scope)}__"
        self._scope[name] = value
        return name_of(name)


_term = numba.njit(**OPTIONS)(term)
_number = numba.njit(**OPTIONS)(lambda value: float(value * 1.0))  # numba's `float` takes no bool


def _answer(value: object, last: float) -> Wanted:
    """Return a rule's answer with the index of its reason, or NO_TERMS, in place of `locked`. Only compiled."""
    raise NotImplementedError


@overload(_answer, strict=False)
def _compiled_answer(value: Any, last: Any) -> Any:
    if isinstance(value, types.NoneType):
        return lambda value, last: Wanted(last, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, NO_TERMS)
    if getattr(value, "instance_class", None) is Wanted:
        return lambda value, last: value
    return lambda value, last: Wanted(value * 1.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, NO_TERMS)


def _compile_extreme(function: Any, pick: Any) -> None:
    """Give `highest` or `lowest` its compiled forms: for one sequence, and for several numbers."""

    def of_sequence(*values: Any) -> Any:
        if len(values[0]) == 0:
            raise ValueError("the sequence is empty")
        best = values[0][0]
        for value in values[0]:
            best = function(best, value)
        return best

    def of_two(*values: Any) -> Any:
        first, second = values
        return pick(second if first != first else first, first if second != second else second)  # noqa: PLR0124

    def of_more(*values: Any) -> Any:
        return function(function(values[0], values[1]), *values[2:])

    forms = {1: of_sequence, 2: of_two}
    overload(function, strict=False)(lambda *values: forms.get(len(values), of_more))


_compile_extreme(highest, max)
_compile_extreme(lowest, min)


def checked(record: Any, kind: type) -> Any:
    """Return a record. Code that passes one of another kind does not compile. Only compiled."""
    raise NotImplementedError


@overload(checked, strict=False)
def _compiled_checked(record: Any, kind: Any) -> Any:
    is_of_kind = getattr(record, "instance_class", None) is kind.instance_class and isinstance(record, types.BaseTuple)
    return (lambda record, kind: record) if is_of_kind else None


@compiler_machinery.register_pass(mutates_CFG=False, analysis_only=True)
class _Assigned(compiler_machinery.FunctionPass):
    """Refuses a variable that may be read before it is set. Python would raise, compiled code would read 0."""

    _name = "quorum_assigned"

    def __init__(self) -> None:
        super().__init__()

    def run_pass(self, state: Any) -> bool:
        blocks = state.func_ir.blocks
        needed, assigned = compute_use_defs(blocks)
        for _ in blocks:  # no path is longer
            for label, block in blocks.items():
                for following in block.terminator.get_targets():
                    needed[label] |= needed[following] - assigned[label]
        for name in sorted(name for name in needed[min(blocks)] if name.isidentifier()):
            raise NotCompiledError(f"{state.func_id.code.co_name} may read `{name}` before it is set")
        return False


@compiler_machinery.register_pass(mutates_CFG=False, analysis_only=True)
class _SameMeaning(compiler_machinery.FunctionPass):
    """Refuses operations that mean something else in compiled code, where a window is an array and ints overflow."""

    _name = "quorum_same_meaning"

    def __init__(self) -> None:
        super().__init__()

    def run_pass(self, state: Any) -> bool:
        for statement in (each for block in state.func_ir.blocks.values() for each in block.body):
            if difference := _difference(statement, state.typemap):
                raise NotCompiledError(f"{state.func_id.code.co_name} {difference}")
        return False


def _difference(statement: Any, type_of: Mapping[str, Any]) -> str:
    value: Any = getattr(statement, "value", None)
    if isinstance(statement, ir.SetItem | ir.StaticSetItem):
        return "assigns to an item"
    if not isinstance(value, ir.Expr) or value.op not in ("binop", "inplace_binop", "unary", "getattr", "call"):
        return ""
    operands = [type_of[each.name] for each in ([statement.target] if value.op == "call" else value.list_vars())]
    if any(isinstance(each, types.Array) for each in operands):
        return "does more with a window than index it, loop over it or pass it on"
    if value.op == "getattr" and getattr(operands[0], "instance_class", None) is Wanted:
        return "reads a field of a Want"
    is_product = value.op.endswith("binop") and value.fn.__name__ in ("mul", "imul")
    if is_product and all(isinstance(each, types.Integer) for each in operands):
        is_small = any(abs(getattr(each, "literal_value", MAX_FACTOR + 1)) <= MAX_FACTOR for each in operands)
        is_parameter = any(f"arg.{each.name}" in type_of for each in value.list_vars())
        return "" if is_small and is_parameter else "multiplies whole numbers, which may overflow; make one a float"
    return ""


class _Strict(compiler.CompilerBase):
    """Numba's pipeline with the two checks above."""

    def define_pipelines(self) -> list[Any]:
        passes = compiler.DefaultPassBuilder.define_nopython_pipeline(self.state)
        passes.add_pass_after(_Assigned, IRProcessing)
        passes.add_pass_after(_SameMeaning, NopythonTypeInference)
        passes.finalize()
        return [passes]
