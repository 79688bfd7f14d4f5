"""How a file is read, in the options that a user can type. An import prints its reading as a command."""

from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from quorum.schemas.base import NS_PER_DAY, NS_PER_HOUR, NS_PER_MIN, NS_PER_S

Kind = Literal["auto", "bars", "ticks", "funding", "actions", "series", "tweets", "news"]
INTERVAL_UNITS_NS = {"d": NS_PER_DAY, "h": NS_PER_HOUR, "m": NS_PER_MIN, "s": NS_PER_S}


class Reading(msgspec.Struct, frozen=True, kw_only=True):
    """What a file's rows are, where their fields are, and when each is known. A default leaves that to the file."""

    kind: Kind = "auto"
    mapping: dict[str, str] = {}
    """The file's column by archive column. "" says that it has none."""
    encoding: str = ""
    """Encoding of CSV and JSON."""
    decimal: Literal["", ".", ","] = ""
    """Decimal mark of formatted numbers."""
    time_format: str = ""
    """Format of times that are not recognized or are ambiguous, in strptime codes."""
    tz: str = ""
    """Time zone of times without one."""
    interval_ns: int = 0
    """Length of bars."""
    time_is: Literal["auto", "open", "close"] = "auto"
    """Whether a row's time is the start or the end of its bar or period."""
    delay_ms: int | None = None
    """Delay between an event and its receipt, if the source has no receive times."""
    clock_skew_ms: int | Literal["auto"] = "auto"
    """Correction added to receive times. `auto` computes how far the recorder's clock was behind."""

    def options(self) -> Iterator[tuple[str, str]]:
        """Yield the options of `quorum import` that state this reading, with their values. The kind is no option."""
        for field, column in sorted(self.mapping.items()):
            yield "--map", f"{field}={column}"
        values = {
            "--encoding": self.encoding,
            "--decimal": self.decimal,
            "--time-format": self.time_format,
            "--tz": self.tz,
            "--interval": _written_interval(self.interval_ns) if self.interval_ns else "",
            "--time-is": "" if self.time_is == "auto" else self.time_is,
            "--delay-ms": "" if self.delay_ms is None else str(self.delay_ms),
            "--clock-skew": "" if self.clock_skew_ms == "auto" else str(self.clock_skew_ms),
        }
        yield from ((option, value) for option, value in values.items() if value)


UNSTATED = Reading()


def shared_reading(readings: Sequence[Reading]) -> Reading:
    """Return what the readings of a file's tables, such as its sheets, agree on. An option applies to all of them."""
    first, *others = map(msgspec.structs.asdict, readings)
    agreed = {field: value for field, value in first.items() if all(other[field] == value for other in others)}
    return Reading(**{field: agreed[field] for field in Reading.__struct_fields__ if field in agreed})


def _written_interval(length_ns: int) -> str:
    unit = next(unit for unit, unit_ns in INTERVAL_UNITS_NS.items() if not length_ns % unit_ns)
    return f"{length_ns // INTERVAL_UNITS_NS[unit]}{unit}"
