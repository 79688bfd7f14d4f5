"""The routes file: channels, which alerts go to each, and quiet hours.

The file names environment variables and never contains a secret. Only variables that begin with `QUORUM_ALERT_` can be
named, and the file cannot choose the host that a secret is sent to.
"""

import re
from datetime import datetime, time, timedelta
from itertools import count
from pathlib import Path
from typing import Annotated, get_args

import msgspec
from msgspec import Meta

from quorum.files.strict_yaml import InvalidFileError, read_yaml
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.settings import Section
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.notices import NoticeKind, NoticeQueued, Severity
from quorum.schemas.fields import MAX_ITEMS
from quorum.schemas.zones import zone_of

Variable = Annotated[str, Meta(pattern=r"^QUORUM_ALERT_[A-Z0-9_]{1,100}\Z")]
ChannelName = Annotated[str, Meta(pattern=r"^[a-z][a-z0-9-]{0,39}\Z")]
OperatorName = Annotated[str, Meta(pattern=r"^[\w.-]{1,64}\Z")]
TELEGRAM_ENV = "QUORUM_ALERT_TELEGRAM_TOKEN"
REPORTS: tuple[NoticeKind, ...] = ("fill", "summary")
"""Kinds that tell of ordinary trading. Their severity is always `info`."""
_TIME = r"(?:[01]\d|2[0-3]):[0-5]\d"
_SPAN = re.compile(f"({_TIME})-({_TIME})")
_RANK = {severity: rank for rank, severity in enumerate(get_args(Severity))}


class ChannelSettings(Section, frozen=True, kw_only=True, tag_field="kind"):
    """A place where people read alerts."""


class Apprise(ChannelSettings, frozen=True, kw_only=True, tag="apprise"):
    """Any service that has an Apprise URL, such as Slack, Telegram, PagerDuty or a mail server."""

    url_env: Variable


class Sns(ChannelSettings, frozen=True, kw_only=True, tag="sns"):
    """A topic of Amazon SNS, standard or FIFO. Credentials come from AWS's own chain."""

    topic: Annotated[str, Meta(pattern=r"^arn:aws[a-z-]*:sns:[a-z0-9-]+:\d{12}:[\w-]+([.]fifo)?\Z")]


class WebhookChannel(ChannelSettings, frozen=True, kw_only=True, tag="webhook"):
    """Any server that accepts JSON. With a secret, requests are signed like those to a webhook feed."""

    url_env: Variable
    secret_env: Variable | None = None


class Telegram(ChannelSettings, frozen=True, kw_only=True, tag="telegram"):
    """A Telegram bot that sends alerts, and takes commands from its users."""

    users: Annotated[dict[OperatorName, Annotated[int, Meta(gt=0)]], Meta(min_length=1)]
    """Telegram's id of each user, by the name under which their commands are journaled."""
    chat: int | None = None
    token_env: Variable = TELEGRAM_ENV

    def __post_init__(self) -> None:
        """Reject a user with two names, and several users without a chat."""
        if len(set(self.users.values())) < len(self.users):
            raise ValueError("`users` has one id under two names; remove one")
        if len(self.users) > 1 and not self.chat:
            raise ValueError("with several `users`, set `chat` to the id of the group or user that gets the alerts")

    @property
    def alerts_chat(self) -> int:
        """The chat that gets the alerts."""
        return self.chat or next(iter(self.users.values()))


AnyChannel = Apprise | Sns | Telegram | WebhookChannel


class QuietHours(Section, frozen=True, kw_only=True):
    """A daily span of local time, such as `22:00-07:00`."""

    between: str
    zone: str

    def __post_init__(self) -> None:
        """Reject an invalid span or zone."""
        span = _SPAN.fullmatch(self.between)
        if span is None or span[1] == span[2]:
            raise ValueError("`between` must be two different times, as in 22:00-07:00")
        zone_of(self.zone)

    def include(self, now: int) -> bool:
        """Return whether the zone's wall clock is within the span at `now`, in ns."""
        start, end = self.between.split("-")
        local = f"{datetime.fromtimestamp(now // NS_PER_S, zone_of(self.zone)):%H:%M}"
        return start <= local < end if start < end else not end <= local < start


class AlertRoute(Section, frozen=True, kw_only=True):
    """Sends the alerts that match all of its filters to its channels."""

    to: Annotated[tuple[str, ...], Meta(min_length=1)]
    min_severity: Severity = "warning"
    kinds: tuple[NoticeKind, ...] = ()
    """The kinds of alert to send; empty means any kind.

    If `fill` or `summary` is listed, it is sent whatever `min_severity` is.
    """
    books: tuple[str, ...] = ()
    """The books whose alerts to send; empty means all. Alerts about the whole cluster match any list."""
    quiet: QuietHours | None = None

    def matches(self, notice: NoticeQueued) -> bool:
        """Return whether a notice passes the filters."""
        return (
            (_RANK[notice.severity] >= _RANK[self.min_severity] or (notice.kind in REPORTS and bool(self.kinds)))
            and (not self.kinds or notice.kind in self.kinds)
            and (not self.books or not notice.book or notice.book in self.books)
        )


class SummaryTime(Section, frozen=True, kw_only=True):
    """The local time of the daily summary."""

    at: str = "22:00"
    zone: str = "UTC"

    def __post_init__(self) -> None:
        """Reject an invalid time or zone."""
        if not re.fullmatch(_TIME, self.at):
            raise ValueError('`at` must be a time, as in "22:00"')
        zone_of(self.zone)

    def last_before(self, now: int) -> int:
        """Return the latest time at or before `now` at which a daily summary was due. Both times are in ns."""
        zone = zone_of(self.zone)
        at = time.fromisoformat(self.at)
        today = datetime.fromtimestamp(now // NS_PER_S, zone).date()
        times = (int(datetime.combine(today - timedelta(n), at, zone).timestamp()) * NS_PER_S for n in count())
        return next(each for each in times if each <= now)


class Routes(Section, frozen=True, kw_only=True):
    """The contents of a routes file."""

    channels: Annotated[dict[ChannelName, AnyChannel], Meta(min_length=1, max_length=MAX_ITEMS)]
    routes: Annotated[tuple[AlertRoute, ...], Meta(min_length=1)]
    summary: SummaryTime = msgspec.field(default_factory=SummaryTime)
    heartbeat_env: Variable | None = None
    """Variable with an address that is requested every minute while alerts work."""
    loss_pct: Annotated[float, Meta(gt=0, le=100)] = 5.0
    lake_lag_min: Annotated[int, Meta(ge=1, le=10_080)] = 15
    """Minutes that archiving may lag before an alert is raised. It must exceed the archiver's `--every`."""
    grace_s: Annotated[int, Meta(ge=1, le=3_600)] = 30
    """Seconds for which a problem must last before it is reported, and be absent before it counts as resolved."""

    def __post_init__(self) -> None:
        """Reject unknown channels, channels that would never get an alert, and two readers of one bot."""
        routed = [name for route in self.routes for name in route.to]
        for name in routed:
            if name not in self.channels:
                raise ValueError(f"there is no channel {name!r}; the channels are {', '.join(self.channels)}")
        for name in self.channels:
            if name not in routed:
                raise ValueError(f"no route leads to channel {name}; add one, or remove the channel")
        if len({each.token_env for each in self.bots.values()}) < len(self.bots):
            raise ValueError("two `telegram` channels share a bot; list all users in one, or set another `token_env`")

    @property
    def bots(self) -> dict[str, Telegram]:
        """The channels that take commands, by name."""
        return {name: each for name, each in self.channels.items() if isinstance(each, Telegram)}

    def channels_for(self, notice: NoticeQueued) -> tuple[str, ...]:
        """Return the channels that must receive a notice, each once."""
        return tuple(dict.fromkeys(name for route in self.routes if route.matches(notice) for name in route.to))

    def holds(self, notice: NoticeQueued, channel: str, now: int) -> bool:
        """Return whether quiet hours delay an alert to a channel at `now`, in ns.

        They do if the alert is not critical, and every route that sends it to this channel is in its quiet hours.
        """
        hours = [route.quiet for route in self.routes if channel in route.to and route.matches(notice)]
        return notice.severity != "critical" and bool(hours) and all(each and each.include(now) for each in hours)


def load_routes(path: Path) -> Routes:
    """Read a routes file. Raises QuorumError with the file, the setting and the reason."""
    try:
        return msgspec.convert(read_yaml(path), Routes)
    except OSError as error:
        raise QuorumError(f"{path}: cannot be read: {error.strerror or error}") from None
    except (InvalidFileError, msgspec.ValidationError) as error:
        reason = re.sub(r"Expected `str` matching regex '\^QUORUM_ALERT_\S+", _NOT_A_VARIABLE, str(error))
        reason = re.sub(r"(unknown field) `(?![a-z_]{1,20}`)[^`]*`", r"\1 that may be a secret", reason)
        raise QuorumError(f"{path}: {reason.replace('`$.', '`')}; see docs/monitoring.md") from None


_NOT_A_VARIABLE = "Expected the name of a variable that begins with QUORUM_ALERT_, not the secret itself"
