"""Talks to Telegram's Bot API through python-telegram-bot: one attempt per call, and no port to open.

The token is a part of every address, so the library's logs are discarded and its errors are reworded.
"""

import asyncio
import logging
import re
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

from telegram import Bot, InlineKeyboardButton, InlineKeyboardMarkup, LinkPreviewOptions, Update
from telegram.error import BadRequest, ChatMigrated, Conflict, Forbidden, InvalidToken, RetryAfter, TelegramError
from telegram.request import HTTPXRequest

from quorum.connectors.alerts.message import AlertMessage
from quorum.connectors.alerts.transports import ATTEMPT_S, TIMEOUT_S, DeliveryError, url_in
from quorum.connectors.keys import secret_in
from quorum.connectors.proxy import proxy_for, proxy_hint
from quorum.runtime.environment import VARIABLES
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import SecretError

API_ENV = "QUORUM_ALERT_TELEGRAM_API"
"""Variable with the address of a Bot API server other than Telegram's."""
LONG_POLL_S = 15
MAX_UPDATES = 100
MAX_CHARS = 4_096
Buttons = tuple[tuple[str, str], ...]
"""The label of each button, and the text that a press sends back: at most 64 bytes."""
_TAPPABLE = re.compile(r"(?<!\w)/(?=\w)")
"""Telegram shows `/word` as a command that one tap sends, and an alert may quote a feed."""
log = logging.getLogger("quorum.telegram")


class BotRequest(NamedTuple):
    """What someone has written to the bot, or the button that they have pressed."""

    id: str
    """The request's id, which stays the same if Telegram delivers the request again."""
    user: int
    chat: int
    text: str
    sent_at: int
    """When the request was sent, in ns. A button press has no timestamp, so it gets the earliest possible time."""
    press: str = ""
    """Telegram's id of the press; empty for a message."""
    is_original: bool = True
    """False if it was forwarded, edited, scheduled, or written by another bot."""


def answers_to(confirmation: str) -> Buttons:
    """Return the buttons Confirm and Decline for the trade that awaits approval under the id `confirmation`."""
    return ("Confirm", f"confirm {confirmation}"), ("Decline", f"decline {confirmation}")


class TelegramBot:
    """The bot whose token is in an environment variable. Every call raises DeliveryError unless it succeeds."""

    def __init__(self, variable: str) -> None:
        """Raises SecretError if the token is missing or malformed, and ProxyError if the proxy is."""
        self._variable = variable
        self._token = secret_in(variable)
        if not re.fullmatch(r"\d+:[\w-]+", self._token, re.ASCII):
            raise SecretError(f"{variable} must contain the token that @BotFather gave you; see docs/live.md")
        self._api = url_in(API_ENV).rstrip("/") if VARIABLES.get(API_ENV) else "https://api.telegram.org"
        self._tls = ssl.create_default_context()
        self._proxy = proxy_for(self._api)
        self._offset = 0
        self._drained_at = 0
        for name in ("telegram", "httpx", "httpcore"):
            logging.getLogger(name).setLevel(logging.CRITICAL + 1)

    def username(self) -> str:
        """Return the bot's name, without the `@`."""
        return self._call(lambda bot: bot.get_me()).username or ""

    def show_menu(self, commands: Mapping[str, str]) -> None:
        """Set the commands that the app offers, with their descriptions."""
        self._call(lambda bot: bot.set_my_commands(list(commands.items())))

    def alert(self, chat: int, message: AlertMessage) -> None:
        """Send an alert to a chat. If it is about a trade that awaits approval, add the buttons Confirm and Decline."""
        text = _TAPPABLE.sub("\u2215", f"{message.title}\n{message.body}")
        self.send(chat, text, answers_to(message.confirmation) if message.confirmation else ())

    def send(self, chat: int, text: str, buttons: Buttons = ()) -> None:
        """Send plain text of up to `MAX_CHARS` characters."""
        row = [InlineKeyboardButton(label, callback_data=data) for label, data in buttons]
        markup = InlineKeyboardMarkup([row]) if row else None
        preview = LinkPreviewOptions(is_disabled=True)
        self._call(lambda bot: bot.send_message(chat, text, reply_markup=markup, link_preview_options=preview))

    def acknowledge(self, press: str) -> None:
        """Stop the spinner on a pressed button."""
        self._call(lambda bot: bot.answer_callback_query(press))

    def receive(self, wait_s: int = LONG_POLL_S) -> list[BotRequest]:
        """Wait up to `wait_s` seconds for messages and button presses, and return them.

        Only the next call acknowledges them. Until then, Telegram would deliver them again to a restarted process.
        """
        began = time.time_ns()
        kinds = ["message", "edited_message", "callback_query"]
        query = {"offset": self._offset, "limit": MAX_UPDATES, "timeout": wait_s, "allowed_updates": kinds}
        # `get_updates` fails as a whole for one update that it cannot parse, so a stranger could block the queue.
        # Telegram ignores the case of a method's name; in this spelling, the library does not warn of the bypass.
        updates = self._call(lambda bot: bot.do_api_request("getupdates", query, read_timeout=wait_s + TIMEOUT_S))
        requests = [request for each in updates if (request := self._request_in(each))]
        self._offset = updates[-1]["update_id"] + 1 if updates else 0  # after a quiet week, the ids start anywhere
        if len(updates) < MAX_UPDATES:
            self._drained_at = began
        return requests

    def _request_in(self, fields: dict[str, Any]) -> BotRequest | None:
        try:
            update = Update.de_json(fields)
        except AttributeError, KeyError, TypeError, ValueError:
            log.warning("an update from Telegram is ignored: python-telegram-bot cannot read it")
            return None
        bot = self._token.partition(":")[0]
        if (press := update.callback_query) and press.message:
            since = max(self._drained_at, int(press.message.date.timestamp()) * NS_PER_S)
            chat = press.message.chat.id
            return BotRequest(f"{bot}/press/{press.id}", press.from_user.id, chat, press.data or "", since, press.id)
        message = update.message or update.edited_message
        if not (message and message.from_user and message.text) or message.sender_chat:
            return None
        is_copy = update.edited_message or message.forward_origin or message.via_bot or message.is_from_offline
        id = f"{bot}/{message.chat.id}/{message.id}"
        sent_at = int(message.date.timestamp()) * NS_PER_S
        return BotRequest(id, message.from_user.id, message.chat.id, message.text, sent_at, is_original=not is_copy)

    def _call[T](self, method: Callable[[Bot], Awaitable[T]]) -> T:
        async def connected() -> T:
            http = HTTPXRequest(
                connect_timeout=TIMEOUT_S,
                read_timeout=TIMEOUT_S,
                proxy=self._proxy.url if self._proxy else None,
                httpx_kwargs={"verify": self._tls, "trust_env": False},
            )
            async with http, asyncio.timeout(ATTEMPT_S):
                return await method(Bot(self._token, f"{self._api}/bot", request=http, get_updates_request=http))

        try:
            return asyncio.run(connected())
        except Exception as error:  # noqa: BLE001 - any of them may quote the address
            raise self._reworded(error) from None

    def _reworded(self, error: Exception) -> DeliveryError:
        match error:
            case InvalidToken():
                text = f"Telegram does not know the token in {self._variable}; ask @BotFather for it"
            case Conflict() if "webhook" in error.message.lower():
                text = "a webhook takes this bot's messages; remove it with Telegram's deleteWebhook, or use a new bot"
            case Conflict():
                text = "another program reads this bot's messages; give each book's process a bot of its own"
            case RetryAfter():
                return DeliveryError("Telegram asks for fewer messages", float(re.findall(r"\d+", error.message)[-1]))
            case BadRequest() | ChatMigrated() | Forbidden():
                said = re.sub(self._token.partition(":")[2], "***", error.message, flags=re.IGNORECASE)
                text = f"Telegram refuses ({said}); check the chat's id, and press Start in the chat with the bot"
            case TelegramError() | TimeoutError():
                text = f"Telegram cannot be reached, or answers with an error{proxy_hint(error)}"
            case _:
                text = f"the call to Telegram failed with {type(error).__name__}"
        return DeliveryError(text)
