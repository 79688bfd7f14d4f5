"""Names the numbers in a strategy's parameters, so that a book or a sweep can change them.

    buy=30                                    buy
    strength=rsi(14)                          strength.period
    cross=crosses(sma(10), sma(30))           cross.sma_10.period, cross.sma_30.period
    band=ema(20) + 2 * atr(14)                band.ema_20.period, band.factor, band.atr_14.period
    score=confluence(sweep=(recent(5, x), 2)) score.sweep.period, score.sweep.weight

An indicator inside another goes by its kind and the periods that the file gives it, however deep it lies. If it occurs
twice in a parameter, both change together.
"""

import re
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any, NamedTuple

from quorum.series.define import Definition, Series, timeframe_of

OPERANDS = {
    "_add": ("offset", "offset"),
    "_subtract": ("offset", "offset"),
    "_multiply": ("factor", "factor"),
    "_divide": ("factor", "divisor"),
}
"""What a number is called on the left and on the right of each arithmetic operator."""


class Setting(NamedTuple):
    """A number in a strategy that a book may change."""

    path: str
    """Its name in `strategy.with`, such as `strength.period`."""
    value: float
    owner: Definition | None
    """The rule or indicator that takes it; None for a weight or an operand."""


Change = Callable[[Setting], float]


def settings_in(series: Series) -> list[Setting]:
    """Return the numbers that a book may change in a called rule, such as `wanted()`, each once and in order."""
    found: dict[str, Setting] = {}
    _changed(series, lambda each: found.setdefault(each.path, each).value)
    return list(found.values())


def settings_of(series: Series) -> dict[str, float]:
    """Return the values of `settings_in` by path: `{"strength.period": 14, "buy": 30}`."""
    return {each.path: each.value for each in settings_in(series)}


def with_settings(series: Series, settings: Mapping[str, float]) -> Series:
    """Return a series with some of its numbers changed. Raises ValueError if it has no setting of some name."""
    known = settings_of(series)
    for name in settings:
        if name not in known:
            raise ValueError(f"`with` sets {name}, but the settings are: {', '.join(known) or 'none'}")

    def change(setting: Setting) -> float:
        if setting.path not in settings:
            return setting.value
        number = float(settings[setting.path])
        return int(number) if isinstance(setting.value, int) and number.is_integer() else number

    return _changed(series, change)


def _changed(series: Series, change: Change) -> Series:
    owner = series.definition
    if not isinstance(owner, Definition):
        return series
    named = zip(owner.parameters, series.arguments, strict=True)
    return Series(owner, tuple(_Parameter(name, change).changed(value, owner) for name, value in named))


class _Parameter:
    """One parameter of a rule, or one signal of a confluence. The names of its parts begin with its `path`."""

    def __init__(self, path: str, change: Change) -> None:
        self._path = path
        self._change = change
        self._named: dict[str, str] = {}
        """What each name stands for."""

    def changed(self, value: Any, owner: Definition | None) -> Any:
        if isinstance(value, Series):
            return self._part(value, "", is_outer=True)
        return self._change(Setting(self._path, value, owner)) if _is_number(value) else value

    def _part(self, series: Series, where: str, *, is_outer: bool) -> Series:
        """Rebuild a series. `where` names the timeframe or the instrument of an inner one, as in `_1h`."""
        kind = series.definition
        values = series.arguments
        if kind == "score":
            path = self._path if is_outer else self._path_of("confluence" + where, series)
            named = zip(values[0], values[1:], strict=True)
            return Series(
                kind, (values[0], *(_Parameter(f"{path}.{x}", self._change).changed(y, None) for x, y in named))
            )
        if isinstance(kind, str):
            if kind in ("every", "of") and not is_outer:
                where += "_" + _slug(timeframe_of(values[1]) if kind == "every" else values[1])
            paths = [""] * len(values)
        else:
            paths = self._paths(kind, series, where, is_outer=is_outer)
        # What only wraps one series, such as `across` or `sign`, needs no step in a path.
        is_outer = is_outer and not any(paths) and len([x for x in values if isinstance(x, Series)]) == 1
        owner = None if isinstance(kind, str) or kind.name in OPERANDS else kind

        def changed(path: str, value: Any) -> Any:
            if isinstance(value, Series):
                return self._part(value, where, is_outer=is_outer)
            return self._change(Setting(path, value, owner)) if path else value

        return Series(kind, tuple(map(changed, paths, values)))

    def _paths(self, kind: Definition, series: Series, where: str, *, is_outer: bool) -> list[str]:
        """Return the path of each argument of an indicator; empty if the argument is no setting."""
        values = series.arguments
        if is_negation(series) or not any(map(_is_number, values)):
            return [""] * len(values)
        if kind.name in OPERANDS:
            named = zip(OPERANDS[kind.name], values, strict=True)
            return [self._path_of(name + where, series) if _is_number(x) else "" for name, x in named]
        named = zip(kind.parameters, values, strict=True)
        if is_outer:
            return [self._path_of(name, series) if _is_number(x) else "" for name, x in named]
        details = (_slug(x) for x in values if type(x) is int or isinstance(x, str))
        path = self._path_of("_".join((kind.name.strip("_"), *details)) + where, series)
        return [f"{path}.{name}" if _is_number(x) else "" for name, x in named]

    def _path_of(self, name: str, series: Series) -> str:
        """Return the path of a part. Different ones of the same name are numbered: `factor`, `factor_no2`."""
        names = (name if n == 1 else f"{name}_no{n}" for n in count(1))
        identity = repr(series)
        return f"{self._path}.{next(x for x in names if self._named.setdefault(x, identity) == identity)}"


def is_negation(series: Series) -> bool:
    """Return whether a series is what `-x` builds."""
    is_product = isinstance(series.definition, Definition) and series.definition.name == "_multiply"
    return is_product and _is_number(series.arguments[1]) and series.arguments[1] == -1


def _is_number(value: object) -> bool:
    return isinstance(value, int | float)


def _slug(value: object) -> str:
    return re.sub(r"\W+", "_", str(value)).lower()
