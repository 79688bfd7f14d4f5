"""Parses the time options `--from` and `--to`."""

from datetime import UTC, datetime

from quorum.schemas.errors import BookError


def as_setting(at: int | None) -> str:
    """Return a time in ns as `replay.from` and `replay.to` state it: to the second, or as a date. None gives ""."""
    if at is None:
        return ""
    return datetime.fromtimestamp(at // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%S").removesuffix("T00:00:00")


def parse_span(
    start: str | None, end: str | None, names: tuple[str, str] = ("--from", "--to")
) -> tuple[int | None, int | None]:
    """Parse `--from` and `--to` to ns. Raises BookError if one is not a time, or the end is not after the start."""
    start_ns = parse_time(start)
    end_ns = parse_time(end)
    if start_ns is not None and end_ns is not None and end_ns <= start_ns:
        raise BookError(
            f"{names[1]} {end} is not after {names[0]} {start}; set a later end", code="empty_period", setting=names[1]
        )
    return start_ns, end_ns


def parse_time(text: str | None) -> int | None:
    """Parse an ISO 8601 date or time, UTC by default, to ns. Raises BookError on anything else."""
    from quorum.schemas.base import NS_PER_S

    if text is None:
        return None
    try:
        at = datetime.fromisoformat(text)
    except ValueError:
        raise BookError(f"{text!r} is not a date or time; write 2017-03-01 or 2017-03-01T12:00") from None
    at = at if at.tzinfo else at.replace(tzinfo=UTC)
    return int(at.timestamp()) * NS_PER_S
