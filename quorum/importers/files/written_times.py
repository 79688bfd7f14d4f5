"""Reads times as sites write them, such as `7:51 PM ET Fri, 17 July 2020`. Each row may have a form of its own.

Nothing is filled in: a time without its year, or one such as `2 hours ago`, is unreadable.
"""

import re
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from quorum.schemas.base import NS_PER_HOUR, NS_PER_MIN, NS_PER_S

_MONTH_NAMES = """
    january januar janvier enero janeiro gennaio januari ocak января
    february februar février febrero fevereiro febbraio februari şubat февраля
    march märz mars marzo março maret maart mart марта
    april avril abril aprile nisan апреля
    may mai mayo maio maggio mei mayıs мая
    june juni juin junio junho giugno haziran июня
    july juli juillet julio julho luglio temmuz июля
    august août agosto agustus augustus ağustos августа
    september septembre septiembre setembro settembre eylül сентября
    october oktober octobre octubre outubro ottobre ekim октября
    november novembre noviembre novembro kasım ноября
    december dezember décembre diciembre dezembro dicembre desember aralık декабря
"""  # noqa: RUF001
_MONTHS = {
    name[:length]: str(month)
    for month, names in enumerate(_MONTH_NAMES.strip().splitlines(), 1)
    for name in names.split()
    for length in (3, 4, None)
}
_ZONE_NAMES = {
    "+0000": "Z UTC GMT",
    "-0400": "EDT",
    "-0500": "EST CDT",
    "-0600": "MDT",
    "-0700": "MST PDT",
    "-0800": "PST",
    "-0300": "BRT",
    "+0100": "BST CET MEZ",
    "+0200": "CEST MESZ EET SAST",
    "+0300": "EEST MSK",
    "+0530": "IST",
    "+0700": "WIB ICT",
    "+0800": "HKT SGT",
    "+0900": "JST KST",
    "+1000": "AEST",
    "+1100": "AEDT",
    "America/New_York": "ET Eastern",
    "America/Chicago": "CT CST",  # China's CST is earlier
    "America/Denver": "MT Mountain",
    "America/Los_Angeles": "PT Pacific",
}
ZONES = {name: zone for zone, names in _ZONE_NAMES.items() for name in names.split()}
UTC = ZONES["UTC"]
_COMPACT = re.compile(r"^((?:19|20)\d\d)(\d\d)(\d\d)(?:[T _]?(\d\d)(\d\d)(\d\d)?)?(?!\d)")
_CLOCK = re.compile(
    r"(?<!\d)(\d\d?)(?::|h|[时時시] ?|\.(?=\d\d ?[ap]m))(\d\d?)(?:[:分](\d\d?)(?:\.(\d{1,9})\d*)?)?"
    r"(?: *[ap]\.? ?m\b\.?)?"
    r"(?: *\(?(?:GMT|UTC)? ?([+-])(0?\d|1[0-4]):?([034][05])?(?![\d/.-]))?",
    re.IGNORECASE,
)
_HALF = re.compile(r"(?i)(\d *p\.? ?m\b|오후|下午|晚上|午後)|\d *a\.? ?m\b|오전|上午|午前")
_DEVICE = re.compile(r"(来自|來自| via ).*")
_REMARK = re.compile(r"(?!.*(\d:\d\d|\d[-/.年년] ?\d+[-/.月월]|(19|20)\d\d))\W*[^\W\d]")
"""Words after a time, unless they contain another, such as that of an update."""
_NAMED_ZONE = re.compile(rf"\b(?:America|Asia|Europe|Australia|Africa|US)/\w+|(?<![A-Za-z])(?:{'|'.join(ZONES)})\b")


class ParsedTime(NamedTuple):
    """The parts of a date and time that were parsed from one cell of text."""

    date: tuple[str, ...] = ()
    """Year, month and day if the first has four digits; otherwise their order is unknown. Empty if unreadable."""
    clock_ns: int | None = None
    zone: str = ""
    """An offset such as `-0500`, a name such as `Asia/Tokyo`, or empty."""


def read_time(text: str, form: str = "") -> ParsedTime:
    """Return the parts of a time. `form` is a format in strptime codes, which is tried first."""
    if "%y" in form.lower():
        with suppress(ValueError, re.error):
            text = datetime.strptime(text.strip(), form).isoformat()  # noqa: DTZ007
    text = _DEVICE.sub("", " ".join(text.split())[:100])
    if compact := _COMPACT.match(text):
        text = (
            "{}-{}-{} ".format(*compact.groups()) + ":".join(filter(None, compact.groups()[3:])) + text[compact.end() :]
        )
    zone = ZONES.get(named[0], named[0]) if (named := _NAMED_ZONE.search(text)) else ""
    if not (clock := _CLOCK.search(text)):
        return ParsedTime(_date(text), None, zone)
    hour, minute, second = (int(part or 0) for part in clock.groups()[:3])
    if hour > 24 or minute > 59 or second > 60:  # noqa: PLR2004
        return ParsedTime()
    if (half := _HALF.search(text)) and hour <= 12:  # noqa: PLR2004
        hour = hour % 12 + (12 if half[1] else 0)
    before = text[: clock.start()]
    after = text[clock.end() :]
    return ParsedTime(
        _date(f"{before} {after}") or (_date(before) if _REMARK.match(after) else ()),
        hour * NS_PER_HOUR + minute * NS_PER_MIN + second * NS_PER_S + int((clock[4] or "").ljust(9, "0")),
        f"{clock[5]}{clock[6]:0>2}{clock[7] or '00'}" if clock[5] else zone,
    )


@lru_cache(4_096)
def _date(text: str) -> tuple[str, ...]:
    if found := re.fullmatch(r"\D*(\d{4})[-/.年년 ]+(\d\d?)[-/.月월 ]+(\d\d?)\D*", text, re.ASCII):
        return found.groups()
    if found := re.fullmatch(r"\D*(\d\d?)\. ?(\d\d?)\. ?(\d{4})\D*", text, re.ASCII):  # no country puts the month first
        return found.groups()[::-1]
    if found := re.fullmatch(r"\D*(\d\d?)[-/.](\d\d?)[-/.](\d{4}|\d\d)\D*", text, re.ASCII):
        return found.groups()
    months = [_MONTHS[word] for word in re.findall(r"[^\W\d]+", text.lower()) if word in _MONTHS]
    match re.findall("[0-9]+", text) if months else []:
        case [one, other] if found := re.fullmatch(r"(\d\d?) (\d{4})", " ".join(sorted((one, other), key=len))):
            return found[2], months[-1], found[1]
        case [day, year] if re.search(r"\b(\d\d?\W\w+|[^\W\d]+\W\d\d?)\W{1,2}\d\d\W*([A-Z]{1,3}T|UTC)?\W*$", text):
            return ("20" if year < "70" else "19") + year, months[-1], day
    return ()
