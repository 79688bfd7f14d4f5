"""Options of an import."""

from __future__ import annotations

import re
from typing import Literal
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec

from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.fields import MAX_NAME_CHARS, UNPRINTABLE_IN_NAME

MAX_INTERVAL_NS = 366 * NS_PER_DAY
Kind = Literal["bars", "ticks", "funding", "tweets", "news"]
Form = Literal["auto", "plain", "lean", "binance-ws"]
TimeUnit = Literal["auto", "iso", "s", "ms", "us", "ns"]
_INTERVAL = re.compile(r"(\d+)(s|m|h|d)")
_SECONDS_NS = {"s": NS_PER_S, "m": NS_PER_MIN, "h": 60 * NS_PER_MIN, "d": NS_PER_DAY}


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """See `quorum import --help`. By default, options are inferred from the file if possible."""

    kind: Kind
    form: Form = "auto"
    instrument: str = ""
    """Key of market rows. `{file}` is replaced by the file's name up to its first dot, and `{expiry}` by the expiry of
    a LEAN future.
    """
    key: str = ""
    """Key of texts; the default is each row's own symbol."""
    source: str = ""
    """Author or publisher of texts that name none."""
    symbol: str = ""
    """Symbol to import from a recording with several."""
    mapping: dict[str, str] = {}
    """The file's column by archive column."""
    columns: tuple[str, ...] = ()
    """Column names of a CSV without a header."""
    time_unit: TimeUnit = "auto"
    time_format: str = ""
    """Format of times that are neither numbers nor ISO 8601, in strptime codes."""
    time_is: Literal["open", "close"] = "open"
    """Whether a bar's time is that of its opening or its close."""
    tz: str = ""
    """Time zone of times without one; the default is UTC, or what the format prescribes."""
    interval_ns: int = 0
    """Length of bars; 0 uses the most common step between them."""
    clock_skew_ms: int | Literal["auto"] = "auto"
    """Correction added to receive times. `auto` computes how far the recorder's clock was behind."""
    delay_ms: int = 0
    """Assumed delay between an event and its receipt, if the source has no receive times."""
    keep_suspicious: bool = False
    start_ns: int | None = None
    """Import only rows observed at or after this time."""
    end_ns: int | None = None
    """Import only rows observed before this time."""


def check_options(settings: Settings) -> None:
    """Raise ArchiveError if the time zone is unknown or an option does not apply to the kind.

    Otherwise either could be silently ignored.
    """
    try:
        ZoneInfo(settings.tz or "UTC")
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise ArchiveError(f"--tz {settings.tz}: no such time zone; write a name such as America/New_York") from None
    is_text = settings.kind in ("tweets", "news")
    inapplicable = (
        ("--instrument", is_text and settings.instrument),
        ("--symbol", is_text and settings.symbol),
        ("--key", not is_text and settings.key),
        ("--source", not is_text and settings.source),
        ("--interval", settings.kind != "bars" and settings.interval_ns),
        ("--keep-suspicious", settings.kind != "ticks" and settings.keep_suspicious),
    )
    for option, is_set in inapplicable:
        if is_set:
            hint = (
                "texts are identified by --key and --source" if is_text else "market data is identified by --instrument"
            )
            raise ArchiveError(f"{option} does not apply to {settings.kind}: {hint}; remove it")


def parse_interval(text: str) -> int:
    """Convert `1m`, `15s`, `4h` or `1d` to ns. Raises ArchiveError."""
    found = _INTERVAL.fullmatch(text)
    if not found or not int(found[1]):
        raise ArchiveError(f"--interval {text}: write a number and a unit (s, m, h or d), such as 1m")
    length_ns = int(found[1]) * _SECONDS_NS[found[2]]
    if length_ns > MAX_INTERVAL_NS:
        raise ArchiveError(f"--interval {text}: a bar can be at most {MAX_INTERVAL_NS // NS_PER_DAY} days long")
    return length_ns


def check_key(name: str, option: str) -> str:
    """Return the key unchanged. Raises ArchiveError if it is not valid."""
    if not name or len(name) > MAX_NAME_CHARS or re.search(UNPRINTABLE_IN_NAME, name) or name != name.strip():
        raise ArchiveError(f"{option} {name!r}: must be a name of 1 to {MAX_NAME_CHARS} printable characters")
    return name


def check_instrument(name: str) -> str:
    """Return the instrument unchanged. Raises ArchiveError unless it has the form `SYMBOL@venue`."""
    symbol, at, venue = name.partition("@")
    if not (symbol and at and venue):
        raise ArchiveError(f"--instrument {name or '(none)'}: write SYMBOL@venue, as in BTC/USD@bitfinex")
    return check_key(name, "--instrument")
