"""Parses an indicator from text such as `macd().line.every("4h")`.

The text is never executed, so it may come from an untrusted source.
"""

import ast
import operator
from typing import Any

from quorum import indicators
from quorum.series.define import Definition, Series

_OPERATORS = {ast.Add: operator.add, ast.Sub: operator.sub, ast.Mult: operator.mul, ast.Div: operator.truediv}


def series_of(text: str) -> Series:
    """Parse an indicator expression, such as `rsi(14)` or `macd().line`. Raises ValueError if it is invalid."""
    try:
        found = _value(ast.parse(text.strip(), mode="eval").body)
    except SyntaxError, RecursionError:
        found = None
    except (TypeError, ArithmeticError) as error:
        raise ValueError(str(error)) from None
    if not isinstance(found, Series):
        raise ValueError("it is no indicator; write one as in a strategy file, such as rsi(14) or macd().line")  # noqa: TRY004
    return found


def _value(node: ast.expr) -> Any:
    match node:
        case ast.Constant(value=int() | float() | str() as value):
            return value
        case ast.Name(id=name):
            found = getattr(indicators, name, None)
            if not isinstance(found, Definition | Series):
                raise TypeError(f"there is no indicator `{name}`; see docs/indicators.md")
            return found
        case ast.Attribute(value=inner, attr=name):
            series = _value(inner)
            if isinstance(series, Series):
                return getattr(series, name) if name in ("every", "of") else Series("field", (series, name))
        case ast.Call(func=function, args=values, keywords=named):
            return _value(function)(*map(_value, values), **{str(each.arg): _value(each.value) for each in named})
        case ast.UnaryOp(op=ast.USub(), operand=inner):
            return -_value(inner)
        case ast.BinOp(left=left, op=op, right=right) if type(op) in _OPERATORS:
            operands = _value(left), _value(right)
            if not any(isinstance(each, str) for each in operands):
                return _OPERATORS[type(op)](*operands)
    raise SyntaxError
