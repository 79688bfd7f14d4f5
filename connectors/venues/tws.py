"""A blocking connection to TWS or IB Gateway that returns what TWS said, and nothing else.

It uses ib_async's `Client`, which encodes and decodes, but not its `IB`, which caches orders and marks one as canceled
after almost any message about it, even if the order is live.
"""

import asyncio
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC
from types import SimpleNamespace
from typing import Any

from ib_async import Client

from quorum.schemas.errors import OutageError, VenueError

TIMEOUT_S = 15.0
"""Seconds to wait for an answer from TWS. A snapshot of prices may take 11 s."""
IS_ONLINE = {1100: False, 2110: False, 1101: True, 1102: True}
"""Codes by which TWS reports on its own connection to IB. Without it, TWS answers from memory and queues orders."""
FAILED = frozenset({100, 320, 321, 322, 354, 10089, 10168, 10197})
"""Codes after which a query gets no answer."""
NO_CONTRACT = 200
"""Code for a contract that IB does not know, as after a delisting or an expiry. It ends the answer."""
NO_REQUEST = -1
EXECUTION = 11
UTC_TIME = re.compile(r"^(\d{8})-(\d\d:\d\d:\d\d)$")
"""Matches IB's UTC timestamps, such as `20240315-13:30:00`, which ib_async would misread as local time."""

Messages = dict[str, list[tuple[Any, ...]]]
"""The arguments of each message, by the name of its callback in IB's API."""


class _Inbox:
    """Takes the place of ib_async's wrapper."""

    ib = SimpleNamespace(TimezoneTWS="")
    defaultTimezone = UTC  # noqa: N815 - read by ib_async's decoder

    def __init__(self) -> None:
        self.messages: Messages = {}
        self.changed = asyncio.Event()
        self.is_online = True

    def __getattr__(self, name: str) -> Callable[..., None]:
        def receive(*arguments: Any) -> None:  # noqa: ANN401
            if name == "error":
                self.is_online = IS_ONLINE.get(arguments[1], self.is_online)
            self.messages.setdefault(name, []).append(arguments)
            self.changed.set()

        return receive


class Tws:
    """One client of TWS. An exchange of messages is `begin`, requests on the client that it returns, then `wait`."""

    def __init__(self, host: str, port: int, client_id: int) -> None:
        self._address = host, port, client_id
        self._name = f"TWS at {host}:{port}"
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._inbox = _Inbox()
        self._client: Any = None
        self.dropped: list[str] = []
        """Messages that ib_async could not decode. By itself, it would only log them. `messages` has them too."""

    @property
    def messages(self) -> Messages:
        """The messages since `begin`."""
        return self._inbox.messages

    def begin(self) -> Any:  # noqa: ANN401
        """Start an exchange of messages: check the connection, reconnect if needed, and discard older messages.

        Return the ib_async client on which to send the requests. Raises VenueError if TWS or IB cannot be reached.
        """
        asyncio.set_event_loop(self._runner.get_loop())  # ib_async looks for it even to send
        if self._client is not None:
            with suppress(VenueError):  # TWS restarts every day
                self.flush()
        if self._client is None:
            self._connect()
            self.flush()
        if not self._inbox.is_online:
            raise OutageError(f"{self._name} has lost its connection to Interactive Brokers")
        self._inbox.messages = {}
        return self._client

    def flush(self, timeout_s: float = TIMEOUT_S) -> Messages:
        """Send TWS a trivial request and wait for its answer. Return all messages received since `begin`."""
        self._inbox.messages.pop("nextValidId", None)
        if self._client.isReady():
            self._client.reqIds(1)
        return self.answer("nextValidId", timeout_s=timeout_s)

    def answer(
        self,
        end: str,
        request: int = NO_REQUEST,
        is_enough: Callable[[Messages], bool] = lambda _: False,
        timeout_s: float = TIMEOUT_S,
    ) -> Messages:
        """Wait for the answer to a query, and return all messages received since `begin`.

        The answer is complete when a message of the type `end` arrives for the id `request`, when `is_enough` returns
        true, or when TWS knows no such contract. Raises VenueError on a timeout, or if TWS reports a failure.
        """

        def has_ended(messages: Messages) -> bool:
            for about, code, text, _ in messages.get("error", ()):
                if about in {request, NO_REQUEST} and code in FAILED:
                    raise VenueError(f"{self._name} reports error {code}: {text}")
                if (about, code) == (request, NO_CONTRACT):
                    return True
            return is_enough(messages) or any(
                request == NO_REQUEST or each[0] == request for each in messages.get(end, ())
            )

        return self.wait(has_ended, timeout_s)

    def wait(self, is_complete: Callable[[Messages], bool], timeout_s: float = TIMEOUT_S) -> Messages:
        """Return the messages since `begin` once they are complete. A failure drops the connection, so that a late
        answer cannot be taken for the next one.
        """
        try:
            self._runner.run(self._receive(is_complete, timeout_s))
        except VenueError:
            self._disconnect()
            raise
        return self._inbox.messages

    def close(self) -> None:
        """Disconnect and release the event loop."""
        self._disconnect()
        self._runner.close()
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)

    async def _receive(self, is_complete: Callable[[Messages], bool], timeout_s: float) -> None:
        try:
            async with asyncio.timeout(timeout_s):
                while not is_complete(self._inbox.messages):
                    self._inbox.changed.clear()
                    if not self._client.isReady():
                        break
                    await self._inbox.changed.wait()
        except TimeoutError:
            said = "".join(f"; it said: {each[2]}" for each in self._inbox.messages.get("error", [])[-1:])
            raise OutageError(f"{self._name} did not answer within {timeout_s:g} s{said}") from None
        if not self._client.isReady():
            raise OutageError(f"{self._name} closed the connection")

    def _connect(self) -> None:
        self._inbox = _Inbox()
        self._client = Client(self._inbox)  # type: ignore[no-untyped-call]
        decoder = self._client.decoder
        decoder.logger = SimpleNamespace(exception=self._drop)
        decoder.handlers[EXECUTION] = lambda row: decoder.execDetails(
            [UTC_TIME.sub(r"\1 \2 UTC", each) for each in row]
        )
        self._client.MaxRequests = 0  # its queue could hold an order past `send_by`; TWS paces requests instead
        self._client.setConnectOptions("+PACEAPI")
        try:
            self._runner.run(self._client.connectAsync(*self._address, timeout=TIMEOUT_S))
        except OSError as error:
            self._disconnect()
            raise OutageError(
                f"cannot connect to {self._name} ({str(error) or 'no answer'}); check that it is logged in, that its "
                f"API is enabled, and that no other program uses client id {self._address[2]}"
            ) from None

    def _drop(self, message: str) -> None:
        self.dropped.append(message)
        self._inbox.dropped(message)

    def _disconnect(self) -> None:
        if self._client is not None and (transport := self._client.conn.transport):
            self._client.reset()
            transport.abort()
            self._runner.run(asyncio.sleep(0))  # the loop closes the socket
        self._client = None
