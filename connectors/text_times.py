"""Reads the time of a single text, such as a document, by the rules that an import applies to a column of them."""

import re
from bisect import bisect_right
from datetime import UTC, datetime

from quorum.schemas.base import NS_PER_S
from quorum.schemas.known_times import assumed_zone, known_from
from quorum.schemas.zones import transitions, zone_of

_DATE = re.compile(r"\d{4}-?\d\d-?\d\d")


def text_known_at(written: str, zone: str = "") -> int | None:
    """Return when a text with this ISO 8601 date or time is known, in ns; None if it is neither.

    `zone` is that of a time without one, if the user has stated it. Raises ValueError if that zone is unknown.
    """
    zone = zone or assumed_zone(is_text=True)
    rules = zone_of(zone)
    written = written.strip()
    try:
        at = datetime.fromisoformat(written)
        whole = at.replace(microsecond=0)
        if not at.tzinfo:
            local_ns = int(whole.replace(tzinfo=UTC).timestamp()) * NS_PER_S
            local_ns = known_from(local_ns, is_date=bool(_DATE.fullmatch(written)))

            # When summer time ends, the clocks repeat an hour. Its second round is the later one.
            whole = datetime.fromtimestamp(local_ns // NS_PER_S, UTC).replace(tzinfo=rules, fold=1)

            # When it begins, they skip one. A time within that counts from the moment at which they change.
            if whole.replace(fold=0).timestamp() > whole.timestamp():
                changes, _ = transitions(zone)
                return changes[bisect_right(changes, whole.timestamp())] * NS_PER_S
        return int(whole.timestamp()) * NS_PER_S + at.microsecond * 1_000
    except ValueError, OverflowError:
        return None
