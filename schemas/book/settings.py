"""Number types for a book's settings, with bounds far beyond any sensible value.

The bounds hold wherever settings are read: in a file, a log or a command. So a later version may widen a bound, but
never narrow it.
"""

from decimal import Decimal
from typing import Annotated, Any, get_type_hints

from msgspec import Meta, Struct, ValidationError

from quorum.schemas.fields import MAX_INSTRUMENTS, Range
from quorum.schemas.values import record_test

_LEAST = 1e-6
"""Smallest positive value of a number that may be zero. Anything smaller is a mistake or an attack."""
_DAY_S = 86_400
_LONGEST_DAYS = 30 * 366
"""Longest time span. In ns, it can be added to the time of any event without overflow."""


def within(low: float, high: float, *, or_zero: bool = False) -> Meta:
    """Return the inclusive bounds of a number in a book, which `bounded` checks. `or_zero` allows zero as well."""
    first, last = (f"{Decimal(repr(bound)).normalize():,f}" for bound in (low, high))
    refusal = f"is {'neither 0 nor' if or_zero else 'not'} between {first} and {last}"
    return Meta(extra={"range": Range(low, high, f"{first} to {last}", refusal, or_zero=or_zero), "short": True})


MANY = Meta(extra={"items": MAX_INSTRUMENTS})
"""Raises the limit on the number of items in a list or map."""
Names = Annotated[tuple[str, ...], MANY]

VARIABLE_NAME = Meta(
    pattern=r"^([A-Z_][A-Z0-9_]{0,199})?$(?!\n)",
    description="the name of an environment variable, in capitals, and never the key itself",
)
"""Settings are logged, so a key that is pasted in place of its variable's name must be refused."""
Variable = Annotated[str, VARIABLE_NAME]

Share = Annotated[float, within(_LEAST, 1, or_zero=True)]
Percent = Annotated[float, within(0.0001, 10_000_000)]
"""Percentage of equity or of a price."""
PercentOfAll = Annotated[float, within(_LEAST, 100, or_zero=True)]
Weight = Annotated[float, within(_LEAST, 1_000_000, or_zero=True)]
AverageRanges = Annotated[float, within(0.001, 10_000)]
"""Distance of a stop or take-profit, in ATRs."""
Money = Annotated[float, within(_LEAST, 1e15)]
"""A limit in the book's currency, which may be bitcoin or rials."""
Costs = Annotated[float, within(_LEAST, 1_000, or_zero=True)]
"""In basis points; at most a tenth of the traded value."""
MakerFee = Annotated[float, within(-10, 1_000)]
"""In basis points; negative if the venue pays for resting orders."""

Likeness = Annotated[int, within(0, 100)]
Count = Annotated[int, within(1, 1_000_000_000)]
"""Number of bars, orders or trades, or a version, which may be a date."""
Seconds = Annotated[int, within(1, _LONGEST_DAYS * _DAY_S)]
Minutes = Annotated[int, within(1, _LONGEST_DAYS * _DAY_S // 60)]
MarkMinutes = Annotated[int, within(1, 100_000)]
"""At most about two months, because a replay continues to the next mark after the last price."""
MinutesOrNone = Annotated[int, within(0, _LONGEST_DAYS * _DAY_S // 60)]
Hours = Annotated[int, within(1, _LONGEST_DAYS * 24)]
HalfLife = Annotated[float, within(0.001, _LONGEST_DAYS * _DAY_S // 60)]
"""In minutes."""
Delay = Annotated[int, within(0, _DAY_S * 1_000)]
"""In milliseconds."""

Step = Annotated[Decimal, within(1e-18, 1e9)]
"""Increment of a size or price. One wei is 1e-18 of a coin."""
Quantity = Annotated[Decimal, within(1e-18, 1e15)]
Holding = Annotated[Decimal, within(-1e15, 1e15)]
"""A quantity; negative if short."""
Capital = Annotated[Decimal, within(_LEAST, 1e15)]
Amount = Annotated[Decimal, within(0, 1e12)]
"""An amount of money; may be zero."""


class Section(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A section of a book. Unknown names are an error."""


def rows_of[R](section: type[Section], kind: type[R]) -> dict[str, R]:
    """Return the metadata of type `kind` that a section's fields carry in `Annotated[...]`, by the field's name."""
    hints = get_type_hints(section, include_extras=True).items()
    return {name: row for name, hint in hints for row in getattr(hint, "__metadata__", ()) if isinstance(row, kind)}


class OutOfBoundsError(ValidationError):
    """A setting is outside its bounds. It is a ValidationError, like the error of decoding such a setting."""

    def __init__(self, problem: str, setting: str) -> None:
        """Create the error. `setting` is the path within the section."""
        super().__init__(f"{problem}, at `{setting}`")
        self.problem = problem
        self.setting = setting


def bounded[S: Section](section: S) -> S:
    """Return a section if all its settings are within their bounds. Raises OutOfBoundsError."""
    if fault := record_test(type(section))(section):
        raise OutOfBoundsError(fault.reason, fault.path)
    return section


def copied(value: Any) -> Any:  # noqa: ANN401 - any value of a parsed file
    """Return a copy of parsed YAML that shares no map or list with it."""
    if isinstance(value, dict):
        return {name: copied(each) for name, each in value.items()}
    return [copied(each) for each in value] if isinstance(value, list) else value
