"""Sends the same message to every client of a channel: at once, and then at a fixed interval.

A message is built once per channel and round. Nothing is queued for a client, so a slow one delays nobody.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import NoReturn

EVERY_S = 5.0
SEND_TIMEOUT_S = 10.0


class _Channel:
    """The current message, and the timer after which it is out of date."""

    def __init__(self, message: Awaitable[str], pause: Awaitable[object]) -> None:
        self.message = asyncio.ensure_future(message)
        self.over = asyncio.ensure_future(pause)


class Feed:
    """The channels of one server. A channel without clients ends with its round."""

    def __init__(self, sleep: Callable[[float], Awaitable[object]] = asyncio.sleep) -> None:
        """`sleep` waits between two rounds."""
        self._sleep = sleep
        self._channels: dict[Hashable, _Channel] = {}

    async def serve(
        self, key: Hashable, build: Callable[[], Awaitable[str]], send: Callable[[str], Awaitable[None]]
    ) -> NoReturn:
        """Send a channel's messages to one client until canceled. Raises TimeoutError if the client stops reading."""
        while True:
            channel = self._channels.get(key)
            if channel is None:
                channel = self._channels[key] = _Channel(build(), self._expire(key))
            message = await asyncio.shield(channel.message)
            async with asyncio.timeout(SEND_TIMEOUT_S):
                await send(message)
            await asyncio.shield(channel.over)

    async def _expire(self, key: Hashable) -> None:
        try:
            await self._sleep(EVERY_S)
        finally:
            del self._channels[key]
