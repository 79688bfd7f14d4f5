"""Decides which messages to a Telegram bot are commands: a listed user's own words, just sent, and not seen before.

A request is recorded in the outbox before it is followed, so neither a restart nor another worker follows it again.
"""

import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from logging import getLogger

from quorum.agents.policy.authority import MAX_DELAY_S
from quorum.connectors.alerts.message import fitted
from quorum.connectors.alerts.routes import Telegram
from quorum.connectors.alerts.telegram_bot import LONG_POLL_S, MAX_CHARS, BotRequest, TelegramBot
from quorum.connectors.alerts.transports import DeliveryError
from quorum.schemas.backoff import backoff_s
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError
from quorum.streams.event_log import EventLog
from quorum.streams.supervisor.restart_loop import Turns, WorkerService
from quorum.streams.workers.alerts.chat_commands import MENU, ChatCommands, ChatReply
from quorum.streams.workers.alerts.outbox import Outbox, notice_of
from quorum.streams.workers.sequencer.registry import Registry

LONGEST_PAUSE_S = 10
IDLE_S = 0.2
"""Pause between two polls, so that a flood of messages leaves the processor to the desk."""
RETRY_S = 2
REPLY_WITHIN_S = 300
"""A reply that cannot be sent for this long is dropped, because it would no longer describe the book."""
WARN_EVERY_S = 60
TOO_OLD = (
    f"Nothing was done: this may be over {MAX_DELAY_S} s old. If you still mean it, send or press it again. "
    "The bot may have been down. If a new message gets this reply too, correct the server's clock."
)
NOT_ORIGINAL = "Nothing was done: a forwarded, edited or scheduled message is no command. Write it again."
REPEATED = "This has arrived before, and is not followed again. /status shows whether it took effect."
NOT_RECORDED = (
    "NOT DONE: no command works while the log cannot be written: {}. Stops that rest at a venue still work. "
    "To close a position now, do it at the venue. After the repair, check /status and send this again."
)
log = getLogger("quorum.telegram")


class ChatListener(WorkerService):
    """Reads the messages of one bot, and replies to its users."""

    def __init__(self, settings: Telegram, event_log: EventLog, registry: Registry, outbox: Outbox) -> None:
        self._bot = TelegramBot(settings.token_env)
        self._chat = settings.alerts_chat
        self._outbox = outbox
        self._operators = {user: name for name, user in settings.users.items()}
        self._commands = ChatCommands(event_log, registry, self._operators)
        self._errors: tuple[type[Exception], ...] = (QuorumError, *event_log.errors)
        self._username = ""
        self._unsent: deque[tuple[int, ChatReply, float]] = deque()
        """Each reply with its chat, and the time in s at which it is dropped."""
        self._warns_from_s = 0.0
        self.failure = ""
        """Why the last poll failed; empty if it succeeded."""

    def turns(self) -> Turns:
        """Poll Telegram for commands, carry them out and reply, until stopped.

        Outages of Telegram or of the event log do not end the loop.
        """
        failures = 0
        while True:
            try:
                requests = self._receive()
            except DeliveryError as error:
                if str(error) != self.failure:
                    log.warning("commands from Telegram do not arrive; retrying", extra={"error": str(error)})
                self.failure = str(error)
                failures = failures + 1
                yield backoff_s(failures, 1.0, LONGEST_PAUSE_S, asked_s=error.retry_after_s)
                continue
            self.failure = ""
            failures = 0
            for request in filter(self._is_from_user, requests):
                yield 0  # the worker may have been stopped during the poll
                self._handle(request)
            self._send_replies()
            yield IDLE_S

    def _receive(self) -> list[BotRequest]:
        if not self._username:
            self._username = self._bot.username().lower()
            with suppress(DeliveryError):  # commands work without it
                self._bot.show_menu(MENU)
        return self._bot.receive(RETRY_S if self._unsent else LONG_POLL_S)

    def _is_from_user(self, request: BotRequest) -> bool:
        """Return whether a listed user wrote in private or in the channel's chat. Others must not read the replies."""
        if request.user in self._operators and request.chat in (request.user, self._chat):
            return True
        if time.monotonic() >= self._warns_from_s:
            self._warns_from_s = time.monotonic() + WARN_EVERY_S
            sender = {"user": request.user, "chat": request.chat}
            log.warning("a Telegram message is ignored: its user or chat is not listed", extra=sender)
        return False

    def _handle(self, request: BotRequest) -> None:
        for reply in self._replies(request):
            self._unsent.append((request.chat, reply, time.time() + REPLY_WITHIN_S))
            self._send_replies()
        if request.press:
            with suppress(DeliveryError):  # the spinner also ends by itself
                self._bot.acknowledge(request.press)

    def _replies(self, request: BotRequest) -> Iterator[ChatReply]:
        first, *words = request.text.split() or [""]
        verb, _, addressee = first.lower().removeprefix("/").partition("@")
        if not (request.press or (first.startswith("/") and addressee in ("", self._username))):
            if request.chat == request.user:  # in a group, people also talk to each other
                yield ChatReply("Nothing was done. /help lists the commands.")
        elif objection := self._objection(request, verb):
            yield ChatReply(objection)
        else:
            commands = self._commands
            try:
                yield from commands.follow_press(request) if request.press else commands.follow(request, verb, words)
            except self._errors as error:
                yield ChatReply(str(error))

    def _objection(self, request: BotRequest, verb: str) -> str:
        """Return why a user's request is not followed. Otherwise record it, and return an empty string."""
        now = time.time_ns()
        text = f"{self._operators[request.user]} sent {request.text!a}"
        if not request.is_original:
            return NOT_ORIGINAL
        try:
            if not self._outbox.claim(notice_of(f"telegram/{request.id}", "other", "info", text, at=now)):
                return REPEATED
        except self._errors as error:
            log.warning("a Telegram message cannot be recorded", extra={"error": str(error)})
            if request.press or verb != "status":  # which only reads
                return NOT_RECORDED.format(error)
        return TOO_OLD if abs(now - request.sent_at) > MAX_DELAY_S * NS_PER_S else ""

    def _send_replies(self) -> None:
        """Send each chat its replies in order, and keep them from the first one that fails."""
        failing: set[int] = set()
        for _ in range(len(self._unsent)):
            chat, reply, until_s = unsent = self._unsent.popleft()
            if time.time() > until_s:
                log.warning("a reply could not be sent to Telegram", extra={"chat": chat, "reply": reply.text})
            elif chat in failing or not self._send(chat, reply):
                failing.add(chat)
                self._unsent.append(unsent)

    def _send(self, chat: int, reply: ChatReply) -> bool:
        try:
            self._bot.send(chat, fitted(reply.text.splitlines(), MAX_CHARS), reply.buttons)
        except DeliveryError:
            return False
        return True
