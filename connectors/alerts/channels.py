"""The seven channels. Each one escapes a message for its service, and passes the notice's id where duplicates are
dropped by id.
"""

from __future__ import annotations

import html
import re
import time
from collections.abc import Callable
from email.message import EmailMessage
from email.utils import formatdate
from functools import partial

import msgspec

from quorum.connectors.alerts import routes
from quorum.connectors.alerts.message import Message
from quorum.connectors.alerts.transports import MailServer, SnsTopic, in_time, request, url_in
from quorum.connectors.feeds.webhook import SIGNATURE, TIMESTAMP, sign
from quorum.connectors.keys import secret_in
from quorum.schemas.errors import QuorumError, SecretError

Channel = Callable[[Message], None]
"""Sends a message once, and returns when the service has accepted it. Raises DeliveryError."""
TELEGRAM = "https://api.telegram.org"
PAGERDUTY = {"us": "https://events.pagerduty.com", "eu": "https://events.eu.pagerduty.com"}
_SUPPRESS_EMBEDS = 4


def open_channels(settings: routes.Routes) -> dict[str, Channel]:
    """Return the channels by name. Raises QuorumError, which names the channel, if a secret is missing or invalid."""
    channels = {}
    for name, each in settings.channels.items():
        try:
            channels[name] = in_time(open_channel(each))
        except QuorumError as error:
            raise QuorumError(f"channel {name}: {error}") from None
    return channels


def open_channel(settings: routes.AnyChannel) -> Channel:  # noqa: PLR0911 - one per kind
    """Return a channel. Raises QuorumError if a secret is missing or invalid."""
    match settings:
        case routes.Email():
            return partial(_email, MailServer(settings.url_env), settings)
        case routes.Slack():
            return partial(_slack, url_in(settings.url_env))
        case routes.Discord():
            return partial(_discord, url_in(settings.url_env))
        case routes.Telegram():
            if not re.fullmatch(r"\d+:[\w-]+", token := secret_in(settings.token_env)):
                raise SecretError(f"{settings.token_env} must contain a bot's token, as in 123456:ABC-DEF")
            return partial(_telegram, token, settings.chat)
        case routes.PagerDuty():
            return partial(_pagerduty, secret_in(settings.key_env), settings.region)
        case routes.Sns():
            return partial(_sns, SnsTopic(settings.topic), is_fifo=settings.topic.endswith(".fifo"))
        case routes.Webhook():
            secret = secret_in(settings.secret_env) if settings.secret_env else ""
            return partial(_webhook, url_in(settings.url_env), secret)


def _email(server: MailServer, settings: routes.Email, message: Message) -> None:
    mail = EmailMessage()
    mail["From"], mail["To"], mail["Subject"] = settings.sender, ", ".join(settings.to), message.title
    mail["Message-ID"] = f"<{message.notice.id}@{settings.sender.partition('@')[2]}>"
    mail["Date"], mail["Auto-Submitted"] = formatdate(usegmt=True), "auto-generated"
    mail.set_content(message.plain)
    server.send(mail)


def _slack(url: str, message: Message) -> None:
    escaped = partial(html.escape, quote=False)  # `&`, `<` and `>` are Slack's only control characters
    texts = [{"type": "plain_text", "text": escaped(each), "emoji": False} for each in (message.title, message.body)]
    blocks = [{"type": "header", "text": texts[0]}, {"type": "section", "text": texts[1]}]
    if message.link:
        link = {"type": "mrkdwn", "text": f"<{escaped(message.link)}|Confirm or decline>"}
        blocks.append({"type": "section", "text": link})
    unfurl = {"unfurl_links": False, "unfurl_media": False}
    request(url, msgspec.json.encode({"text": escaped(message.title), "blocks": blocks, **unfurl}))


def _discord(url: str, message: Message) -> None:
    quoted = f"{message.title}\n{message.body}".replace("`", "'")  # Discord formats nothing in a code block
    content = f"```\n{quoted}\n```" + (f"Confirm or decline: <{message.link}>" if message.link else "")
    body = {"content": content, "allowed_mentions": {"parse": []}, "flags": _SUPPRESS_EMBEDS}
    confirmed = f"{url}{'&' if '?' in url else '?'}wait=true"  # otherwise Discord hides failures
    request(confirmed, msgspec.json.encode(body))


def _telegram(token: str, chat: int | str, message: Message) -> None:
    text = f"<b>{html.escape(message.title)}</b>\n<pre>{html.escape(message.body)}</pre>"
    if message.link:
        text += f'\n<a href="{html.escape(message.link)}">Confirm or decline</a>'
    body = {"chat_id": chat, "text": text, "parse_mode": "HTML", "link_preview_options": {"is_disabled": True}}
    request(f"{TELEGRAM}/bot{token}/sendMessage", msgspec.json.encode(body))


def _pagerduty(key: str, region: str, message: Message) -> None:
    notice = message.notice
    body = {
        "routing_key": key,
        "event_action": "resolve" if notice.resolves else "trigger",
        "dedup_key": notice.incident or notice.id,
        "payload": {
            "summary": f"{message.title}: {message.body.splitlines()[0]}",
            "source": "quorum",
            "severity": notice.severity,
            "class": notice.kind,
            "custom_details": {"text": message.body},
        },
        "links": [{"href": message.link, "text": "Confirm or decline"}] if message.link else [],
    }
    request(f"{PAGERDUTY[region]}/v2/enqueue", msgspec.json.encode(body))


def _sns(topic: SnsTopic, message: Message, *, is_fifo: bool) -> None:
    notice = message.notice
    attributes = {"id": notice.id, "kind": notice.kind, "severity": notice.severity}
    topic.publish(
        Subject=message.title.encode("ascii", "replace").decode()[:99],
        Message=f"{message.title}\n{message.plain}",  # an SMS has no subject
        MessageAttributes={name: {"DataType": "String", "StringValue": value} for name, value in attributes.items()},
        **({"MessageGroupId": "quorum", "MessageDeduplicationId": notice.id} if is_fifo else {}),
    )


def _webhook(url: str, secret: str, message: Message) -> None:
    notice = message.notice
    names = ("id", "kind", "severity", "book", "occurred_at", "incident", "resolves")
    fields = {name: getattr(notice, name) for name in names}
    body = msgspec.json.encode(fields | {"title": message.title, "text": message.body, "link": message.link})
    timestamp = str(int(time.time()))
    signed = {TIMESTAMP: timestamp, SIGNATURE: sign(secret, timestamp, body)} if secret else {}
    request(url, body, {"Idempotency-Key": notice.id, **signed})
