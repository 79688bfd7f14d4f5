"""Formats numbers and times for reports. A missing value is written as an en dash."""

import re
from collections.abc import Collection
from decimal import Decimal
from functools import lru_cache
from typing import Literal

import numpy as np

from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S

NOTHING = "\N{EN DASH}"
MINUS = "\N{MINUS SIGN}"
TIMES = "\N{MULTIPLICATION SIGN}"
NARROW = "\N{NARROW NO-BREAK SPACE}"

Number = float | Decimal | None
Unit = Literal["%", "bps", "ratio", "days", "money", "count", "s", "x"]


def number(value: Number, decimals: int = 2) -> str:
    """Format with thousands separators and a true minus sign."""
    if value is None:
        return NOTHING
    text = f"{value:,.{decimals}f}"
    if text.startswith("-"):
        return text[1:] if float(text.replace(",", "")) == 0 else MINUS + text[1:]
    return text


def signed(value: Number, decimals: int = 2) -> str:
    """Format like `number`, with a plus sign if the value is above zero."""
    text = number(value, decimals)
    return f"+{text}" if value is not None and text.strip("0.,") and not text.startswith(MINUS) else text


def percent(value: Number, decimals: int = 2) -> str:
    """Format a number that is already in percent, with its sign: 1.5 becomes "+1.50 %"."""
    return NOTHING if value is None else f"{signed(value, decimals)}{NARROW}%"


def price(value: Number) -> str:
    """Format a price or quantity with as many decimals as its size needs."""
    if value is None:
        return NOTHING
    size = abs(float(value))
    if size >= 100:  # noqa: PLR2004 - a name would say no more
        decimals = 2
    elif size >= 1:
        decimals = 4
    else:
        decimals = 8
    text = number(value, decimals)
    integer, dot, fraction = text.partition(".")
    fraction = fraction.rstrip("0")
    return f"{integer}{dot}{fraction.ljust(2, '0')}" if fraction else integer


def in_full(value: float | Decimal | str) -> str:
    """Format a number with all its digits and no exponent. Any other text stays as it is."""
    text = str(value)
    return f"{Decimal(text):f}" if re.fullmatch(r"-?\d(\.\d+)?[eE][+-]\d\d?", text) else text


def span(ns: float | None) -> str:
    """Format a duration in its two largest units."""
    if ns is None:
        return NOTHING
    if ns < NS_PER_S:
        return f"{number(ns / NS_PER_MS, 0)}{NARROW}ms"
    if ns < 10 * NS_PER_S:
        return f"{number(ns / NS_PER_S, 1)}{NARROW}s"
    seconds = round(ns / NS_PER_S)
    parts = ((seconds // 86_400, "d"), (seconds // 3600 % 24, "h"), (seconds // 60 % 60, "min"), (seconds % 60, "s"))
    first = next(i for i, (count, _) in enumerate(parts) if count)
    return " ".join(f"{count:,}{NARROW}{unit}" for count, unit in parts[first : first + 2] if count)


def days(value: float | None) -> str:
    """Format a duration given in days."""
    if value is None:
        return NOTHING
    return span(value * NS_PER_DAY) if value else "0"


def moment(ns: int) -> str:
    """Format a time in UTC, to the second."""
    return str(np.datetime_as_string(np.datetime64(ns, "ns"), unit="s")).replace("T", " ")


def day(ns: int) -> str:
    """Format a date in UTC."""
    return str(np.datetime_as_string(np.datetime64(ns, "ns"), unit="D"))


@lru_cache
def iso(ns: int) -> str:
    """Format a time as ISO 8601 in UTC, with milliseconds, or with nanoseconds if it needs them."""
    return f"{np.datetime64(ns, 'ns')!s}Z".replace("000000Z", "Z")


def parse_iso(text: str) -> int:
    """Return the time, in ns, of a text in ISO 8601 and UTC."""
    return int(np.datetime64(text.removesuffix("Z"), "ns").astype(np.int64))


def measured(value: float | None, unit: Unit) -> str:
    """Format a metric in its unit."""
    if value is None:
        return NOTHING
    if unit == "days":
        return days(value)
    if unit == "s":
        return span(value * NS_PER_S)
    suffix = {"%": f"{NARROW}%", "bps": f"{NARROW}bps", "x": f"{NARROW}{TIMES}"}.get(unit, "")
    return number(value, 0 if unit == "count" else 2) + suffix


def short_labels(places: Collection[str]) -> list[str]:
    """Return a short label for each path of a setting, such as "order pct" for `risk.order_pct`.

    A label has as many of the path's last parts as it takes to tell it from the others. A rule's parameter keeps its
    whole name, such as "strength period".
    """

    def tail(place: str, steps: int) -> str:
        own = place.removeprefix("strategy.with.")
        steps = steps if own == place else max(steps, own.count(".") + 1)
        return " ".join(place.split(".")[-steps:]).replace("_", " ")

    def label(place: str) -> str:
        steps = 1
        while steps <= place.count(".") and sum(tail(other, steps) == tail(place, steps) for other in places) > 1:
            steps += 1
        return tail(place, steps)

    return list(map(label, places))
