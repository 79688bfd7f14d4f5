"""Sends a caller's command to a live book, at most once per idempotency key, and reports what became of it."""

import asyncio
import secrets
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

import msgspec
from fastapi import HTTPException

from quorum.api.security.credentials import Credential, digest
from quorum.api.served_books import ServedBooks
from quorum.schemas.checks import check
from quorum.schemas.errors import LogError, QuorumError
from quorum.schemas.events.control import Command, KillSwitchPulled
from quorum.schemas.refusals import DUPLICATE
from quorum.streams.ops.command_outcome import NOT_SENT, CommandOutcome, Status

if TYPE_CHECKING:
    from quorum.streams.event_log import EventLog

MAX_WAITING = 16
"""Commands that may wait for their effect at once. Each takes a thread and on Kafka several clients."""


class Receipt(msgspec.Struct, frozen=True):
    """What became of a command. Only the status `done` means that it took effect.

    `id` is the command's event, and `seq` its journal record, or 0 if it has none yet.
    """

    id: str
    seq: int
    status: Status
    detail: str
    is_repeat: bool


class Commander:
    """Sends callers' commands to live books, in its own threads, so that replays and slow readers never delay one."""

    def __init__(self, sources: ServedBooks) -> None:
        self._sources = sources
        self._waiting: Counter[bool] = Counter()
        """Commands under way, by whether an operator sent them, so that proposals cannot crowd out a pause."""
        self._threads = ThreadPoolExecutor(3 * MAX_WAITING, "command")

    async def send(
        self,
        caller: Credential,
        book: str,
        kind: type[Command],
        fields: dict[str, Any],
        wait_s: float,
        key: str = "",
        *,
        objection: str = "",
    ) -> Receipt:
        """Send a command to a live book, wait up to `wait_s` seconds for its effect, and return what became of it.

        `kind` is the command's class, and `fields` are its values. `key` is an idempotency key: the same command from
        the same caller with the same key is executed only once. Permissions are not checked here.
        """
        source = self._sources.find(book)
        if (logged := self._sources.log_of(source)) is None:
            raise QuorumError(f"{book} is a finished run; only live books take commands")
        event_log = logged.event_log
        id = f"{caller.holder}/{digest(ascii((key or secrets.token_hex(), book, kind.__name__, fields)))[:24]}"
        now = time.time_ns()
        event = kind(id=id, key=source.name, occurred_at=now, observed_at=now, operator=caller.operator, **fields)
        check(event, now)

        def entry() -> int:
            timeline = self._sources.live().get(source)
            found = timeline and timeline.get(id, ["control"])
            return found.seq if found else 0

        earlier = entry() if key else 0
        if objection and not earlier:
            raise HTTPException(HTTPStatus.CONFLICT, objection)
        if self._waiting["operate" in caller.scopes] >= MAX_WAITING:
            if kind is not KillSwitchPulled:
                raise HTTPException(HTTPStatus.TOO_MANY_REQUESTS, "too many commands are under way; this was not sent")
            wait_s = 0
        outcome = await self._follow(event_log, caller, event, earlier, wait_s)
        if not outcome.seq and outcome.refusal_code in (DUPLICATE, "conflict"):
            await self._sources.until(entry, wait_s)  # the first attempt is in the journal, but may not be read yet
            earlier = entry()
            outcome = await self._follow(event_log, caller, event, earlier, wait_s) if earlier else CommandOutcome()
        detail = outcome.sentence(event, wait_s)
        if earlier:
            detail += " (it was sent before and not repeated; later commands may have undone it)"
        return Receipt(id, outcome.seq, outcome.status, detail, is_repeat=bool(earlier))

    async def _follow(
        self, event_log: EventLog, caller: Credential, event: Command, seq: int, wait_s: float
    ) -> CommandOutcome:
        """Send a command unless it has a journal record, and wait for its effect."""
        from quorum.streams.ops import commands  # noqa: PLC0415 - serving runs needs none of the live system

        if seq:
            work = partial(commands.wait_for_effect, event_log, event, seq, time.monotonic() + wait_s)
        else:
            work = partial(commands.command, event_log, event, wait_s, sign=bool(caller.signs_as))
        self._waiting["operate" in caller.scopes] += 1
        try:
            return await asyncio.wrap_future(self._threads.submit(work))
        except event_log.errors as error:
            if isinstance(error, QuorumError) and error.code == NOT_SENT:
                raise
            raise LogError(
                f"{error}; if the command reached the log, it will still take effect", code="maybe_sent"
            ) from None
        finally:
            self._waiting["operate" in caller.scopes] -= 1
