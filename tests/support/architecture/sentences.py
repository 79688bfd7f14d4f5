"""Finds code that reads a sentence which was written for people: the text of an error, an alert or a failed call.

It knows a sentence by where it comes from and by what it is called, and follows it through the variables of a function.
"""

import ast
import re
from collections.abc import Iterator
from typing import NamedTuple

SENTENCE_FIELDS = {
    *("detail", "message", "reason", "text", "error", "failure", "sentence", "problem", "finding", "complaint"),
    *("without_path", "stderr", "stdout", "args"),
}
SENTENCE_NAME = re.compile(r"(\w+_)?(detail|message|reason|error|failure|sentence|problem|refusal|correction|warning)")
ERROR_NAME = re.compile(r"(\w+_)?(e|err|exc|error|exception|failure|refusal|cause|problem|caveat|alert|warning)")
CUTS = {
    *("startswith", "endswith", "removeprefix", "removesuffix", "replace", "count"),
    *("partition", "rpartition", "split", "rsplit", "find", "rfind", "index"),
}
SEARCHES = {"match", "fullmatch", "search", "findall", "finditer", "sub", "subn", "split"}
KEEPS_WORDS = {"lower", "upper", "casefold", "strip", "lstrip", "rstrip", "decode", "replace"}
LAYOUT = {"\n", " ", "."}
"""Cutting at these does not depend on a sentence's words."""


class Reading(NamedTuple):
    function: str
    line: int


def readings(tree: ast.Module) -> list[Reading]:
    """Return where a module reads sentences. A nested function counts as a part of the one around it."""
    found = set()
    for function in _outer_functions(tree):
        nodes = list(ast.walk(function))
        suspects = [node for node in nodes if type(node) in (ast.Call, ast.Compare)]
        sentences = _Sentences(nodes)
        found |= {Reading(function.name, node.lineno) for node in suspects if sentences.are_read_by(node)}
    return sorted(found, key=lambda reading: reading.line)


def _outer_functions(node: ast.AST) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef):
            yield child
        elif isinstance(child, ast.stmt):
            yield from _outer_functions(child)


class _Sentences:
    """The expressions of one function that are sentences."""

    def __init__(self, nodes: list[ast.AST]) -> None:
        self._caught = {node.name for node in nodes if isinstance(node, ast.ExceptHandler)}
        self._names = {
            node.arg
            for node in nodes
            if isinstance(node, ast.arg) and SENTENCE_NAME.fullmatch(node.arg) and _is_text(node.annotation)
        }
        for node in nodes:
            match node:
                case ast.Assign([ast.Name(name)], value) | ast.NamedExpr(ast.Name(name), value) if self._is(value):
                    self._names.add(name)

    def _is(self, node: ast.expr) -> bool:  # noqa: PLR0911 - one for each form
        match node:
            case ast.Name(name):
                return name in self._names
            case ast.Attribute(attr=name):
                return name in SENTENCE_FIELDS
            case ast.Subscript(value) | ast.FormattedValue(value) if self._is(value):
                return True
            case ast.Call(ast.Name("str" | "repr"), [value]) | ast.FormattedValue(value):
                return self._is(value) or self._is_error(value)
            case ast.Call(ast.Name("described" | "describe")):
                return True
            case ast.Call(ast.Attribute(value, method)) if method in KEEPS_WORDS:
                return self._is(value)
            case ast.JoinedStr(parts) | ast.BoolOp(values=parts):
                return any(map(self._is, parts))
        return False

    def _is_error(self, node: ast.expr) -> bool:
        return isinstance(node, ast.Name) and (node.id in self._caught or bool(ERROR_NAME.fullmatch(node.id)))

    def are_read_by(self, node: ast.AST) -> bool:
        match node:
            case ast.Call(ast.Attribute(value, method), [needle, *_]) if method in CUTS and self._is(value):
                # To replace a variable's value, such as a secret or a folder, works whatever the sentence says.
                return _is_words(needle) if method == "replace" else not _is_layout(needle)
            case ast.Call(ast.Attribute(_, method), arguments) if method in SEARCHES:
                return any(map(self._is, arguments))
            case ast.Compare(left, [ast.In() | ast.NotIn()], [ast.Tuple(choices) | ast.Set(choices)]):
                return any(self._is_compared(left, choice) for choice in choices)
            case ast.Compare(_, [ast.In() | ast.NotIn()], [whole]):
                return self._is(whole)
            case ast.Compare(left, [ast.Eq() | ast.NotEq()], [right]):
                return self._is_compared(left, right) or self._is_compared(right, left)
        return False

    def _is_compared(self, sentence: ast.expr, other: ast.expr) -> bool:
        if not (self._is(sentence) and _is_words(other)):
            return False
        return not ast.unparse(sentence).endswith(("reason", "finding"))  # compared whole, these are codes


def _is_text(annotation: ast.expr | None) -> bool:
    return annotation is not None and "str" in ast.unparse(annotation).split(" | ")


def _is_layout(node: ast.expr) -> bool:
    return isinstance(node, ast.Constant) and node.value in LAYOUT


def _is_words(node: ast.expr) -> bool:
    """Return whether an expression is a text of the source: a literal, or a constant of a module."""
    match node:
        case ast.Constant(str(text)):
            return text not in ("", "_", *LAYOUT)
        case ast.Name(name):
            return name.isupper()
    return isinstance(node, ast.JoinedStr)


_JS_SENTENCE = r"\b(?:message|detail|sentence|reason|error|errors\.\w+|warning|caveat|missing|note|failure)"
_JS_READING = re.compile(
    rf"{_JS_SENTENCE}\??\.(?:match|matchAll|includes|startsWith|endsWith|replace|replaceAll|split|indexOf|search)\("
    rf"(?![\"']_[\"'])|\.(?:test|exec)\([\w.?]*{_JS_SENTENCE}\)|{_JS_SENTENCE} [!=]== [\"'`][^\"'`]* "
)


def script_readings(source: str) -> list[int]:
    """Return the numbers of a script's lines that read a sentence."""
    return [number for number, line in enumerate(source.splitlines(), 1) if _JS_READING.search(line)]
