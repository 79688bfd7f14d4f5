"""Names an indicator as a trader would: `EMA 20`, `RSI 11 (1W)`, `SMA 30 of volume`, `EMA 20 - EMA 50`."""

import numpy as np

from quorum import indicators as ta
from quorum.display.formats import MINUS, TIMES
from quorum.series.define import Definition, Series, timeframe_of
from quorum.series.parameters import is_negation

ACRONYMS = frozenset("sma ema rma dema tema wma hma vwma vwap rsi roc macd cci mfi cmf obv adx atr sar amd".split())
TITLES = {
    "plus_di": "+DI",
    "minus_di": f"{MINUS}DI",
    "stoch_rsi": "Stochastic RSI",
    "williams_r": "Williams %R",
    "stddev": "Standard deviation",
    "zscore": "Z-score",
    "rolling_sum": "Sum",
    "true_range": "true range",
    "typical_price": "typical price",
}
FIELDS = {"k": "%K", "d": "%D", "span_a": "span A", "span_b": "span B"}
OPERATORS = {"_add": ("+", 1), "_subtract": (MINUS, 1), "_multiply": (TIMES, 2), "_divide": ("/", 2)}
"""The sign of each, and how tightly it binds."""
PRICES = {"(open + high + low + close) / 4": "OHLC4", "(high + low + close) / 3": "HLC3", "(high + low) / 2": "HL2"}
WHOLE = 3
"""How tightly a name binds that has no operator."""


def label_of(value: object) -> str:
    """Return the name of a series, with its settings and those inputs that are not its default."""
    return _written(value)[0]


def field_label(field: str) -> str:
    """Return the name of one of an indicator's several values."""
    return FIELDS.get(field, field.replace("_", " "))


def wrapped_label(label: str, wrapper: Series) -> str:
    """Add to a label the timeframe of an `every` or the instrument of an `of`, as in `RSI 11 (1W)`."""
    detail = wrapper.arguments[1]
    if wrapper.definition == "every":
        detail = timeframe_of(detail).replace("mo", "M").replace("d", "D").replace("w", "W")
    return f"{label} ({detail})"


def _written(value: object) -> tuple[str, int]:  # noqa: PLR0911 - one case per kind
    """Return a label, and how tightly its outermost operator binds."""
    if not isinstance(value, Series):
        return _constant(value), WHOLE
    kind = value.definition
    arguments = value.arguments
    if kind == "field":
        return f"{_operand(arguments[0])} {field_label(arguments[1])}", WHOLE
    if kind in ("every", "of"):
        return wrapped_label(_operand(arguments[0]), value), WHOLE
    if isinstance(kind, str):
        return ("Confluence", WHOLE) if kind == "score" else _written(arguments[0])
    if is_negation(value):
        return MINUS + _operand(arguments[0]), WHOLE
    if kind is ta.across or kind is ta.window:
        return _written(arguments[-1])
    if kind.name in OPERATORS:
        sign, binds = OPERATORS[kind.name]
        left, right = arguments[::-1] if sign == TIMES and not isinstance(arguments[1], Series) else arguments
        text = f"{_operand(left, binds)} {sign} {_operand(right, binds + 1)}"
        return (PRICES[text], WHOLE) if text in PRICES else (text, binds)
    return _called(kind, arguments), WHOLE


def _operand(value: object, least: int = WHOLE) -> str:
    text, binds = _written(value)
    return text if binds >= least else f"({text})"


def _called(kind: Definition, arguments: tuple[object, ...]) -> str:
    if kind is ta.series:
        return _constant(arguments[0])
    if kind is ta.previous:
        return f"{_operand(arguments[1])}, {arguments[0]} bar{'' if arguments[0] == 1 else 's'} ago"
    settings = []
    inputs = []
    defaults = kind.defaults
    for name, value in zip(kind.parameters, arguments, strict=True):
        is_default = repr(value) == repr(defaults.get(name))
        if isinstance(value, Series):
            inputs += [] if is_default else [_operand(value)]
        elif isinstance(value, int | float | str) and not (is_default and (value == 0 or isinstance(value, str))):
            settings.append(_constant(value))
    words = kind.name.strip("_").replace("_", " ")
    title = words.upper() if words in ACRONYMS else TITLES.get(kind.name, words[:1].upper() + words[1:])
    return " ".join((title, *settings)) + (f" of {' and '.join(inputs)}" if inputs else "")


def _constant(value: object) -> str:
    if not isinstance(value, float):
        return str(value).replace("_", " ")
    digits = np.format_float_positional(abs(value), 4, fractional=abs(value) >= 10**4, trim="-")
    return MINUS + digits if value < 0 else digits
