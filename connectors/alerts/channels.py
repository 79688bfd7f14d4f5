"""Opens the channels. Apprise serves all but a Telegram bot, SNS and the signed webhook."""

import time
from collections.abc import Callable
from functools import partial

import msgspec

from quorum.connectors.alerts import routes
from quorum.connectors.alerts.message import AlertMessage
from quorum.connectors.alerts.transports import SnsTopic, in_time, request, url_in
from quorum.connectors.feeds.webhook import SIGNATURE, TIMESTAMP, sign
from quorum.connectors.keys import secret_in
from quorum.schemas.errors import QuorumError

Channel = Callable[[AlertMessage], None]
"""Sends a message once, and returns when the service has accepted it. Raises DeliveryError."""


def open_channels(settings: routes.Routes) -> dict[str, Channel]:
    """Return the channels by name. Raises QuorumError, which names the channel, if a secret is missing or invalid."""
    channels = {}
    for name, each in settings.channels.items():
        try:
            channels[name] = in_time(open_channel(each))
        except QuorumError as error:
            raise QuorumError(f"channel {name}: {error}") from None
    return channels


def open_channel(settings: routes.AnyChannel) -> Channel:
    """Return a channel. Raises QuorumError if a secret is missing or invalid."""
    match settings:
        case routes.Apprise():
            from quorum.connectors.alerts.apprise_channel import AppriseChannel  # noqa: PLC0415 - slow to import

            return AppriseChannel(settings.url_env)
        case routes.Telegram():
            from quorum.connectors.alerts.telegram_bot import TelegramBot  # noqa: PLC0415 - an optional dependency

            return partial(TelegramBot(settings.token_env).alert, settings.alerts_chat)
        case routes.Sns():
            return partial(_sns, SnsTopic(settings.topic), is_fifo=settings.topic.endswith(".fifo"))
        case routes.WebhookChannel():
            secret = secret_in(settings.secret_env) if settings.secret_env else ""
            return partial(_webhook, url_in(settings.url_env), secret)


def _sns(topic: SnsTopic, message: AlertMessage, *, is_fifo: bool) -> None:
    notice = message.notice
    attributes = {"id": notice.id, "kind": notice.kind, "severity": notice.severity}
    topic.publish(
        Subject=message.title.encode("ascii", "replace").decode()[:99],
        Message=f"{message.title}\n{message.body}",  # an SMS has no subject
        MessageAttributes={name: {"DataType": "String", "StringValue": value} for name, value in attributes.items()},
        **({"MessageGroupId": "quorum", "MessageDeduplicationId": notice.id} if is_fifo else {}),
    )


def _webhook(url: str, secret: str, message: AlertMessage) -> None:
    notice = message.notice
    names = ("id", "kind", "severity", "book", "occurred_at", "incident", "resolves")
    fields = {name: getattr(notice, name) for name in names}
    body = msgspec.json.encode(fields | {"title": message.title, "text": message.body})
    timestamp = str(int(time.time()))
    signed = {TIMESTAMP: timestamp, SIGNATURE: sign(secret, timestamp, body)} if secret else {}
    request(url, body, {"Idempotency-Key": notice.id, **signed})
