"""Follows an account's trades by WebSocket, through ccxt.pro. Only their symbols are read: a push wakes the poll."""

import asyncio
import logging
from collections.abc import Callable
from threading import Event, Semaphore
from typing import Any

import ccxt.pro

from quorum.connectors.proxy import use_proxy
from quorum.connectors.venues.ccxt_client import Client
from quorum.schemas.backoff import backoff_s

FIRST_PAUSE_S = 1.0
LONGEST_PAUSE_S = 300.0
"""First and longest pause before reconnecting, in seconds.

The pause grows quickly, because each attempt may delay the executor's own requests.
"""
STEADY_S = 60
"""Seconds that a connection must last to reset the count of consecutive failures."""
_SHARED = ("apiKey", "secret", "password", "walletAddress", "options")
_logger = logging.getLogger(__name__)


async def follow(
    client: Client, turn: Semaphore, stopping: Event, connect: Callable[[], Any], on_trade: Callable[[str], None]
) -> None:
    """Call `on_trade` with the symbol of each of the account's fills, heard by WebSocket, until `stopping` is set.

    After a failure, wait and reconnect. `connect` returns a new `streaming` exchange, and is called with `turn`, the
    lock on `client`, held.
    """

    async def watch() -> None:
        with turn:
            exchange = connect()
        async with exchange:
            while True:
                for trade in await exchange.watch_my_trades():
                    on_trade(trade["symbol"])

    failures = 0
    now_s = asyncio.get_running_loop().time
    while not stopping.is_set():
        task = asyncio.create_task(watch())
        started_s = now_s()
        while not (task.done() or stopping.is_set()):
            await asyncio.wait([task], timeout=0.2)
        task.cancel()
        (error,) = await asyncio.gather(task, return_exceptions=True)
        if error and not stopping.is_set():
            _logger.warning("the WebSocket has failed, so fills are only polled for now: %s", client.describe(error))
            failures = 1 if now_s() - started_s > STEADY_S else failures + 1
            stopping.wait(backoff_s(failures, FIRST_PAUSE_S, LONGEST_PAUSE_S, doublings=3))


def streaming(client: Client, turn: Semaphore, listings: list[dict[str, Any]]) -> Any:  # noqa: ANN401 - ccxt's class
    """Return the ccxt.pro (WebSocket) counterpart of a client's exchange, with `listings` as its markets.

    Its REST requests, such as those for tokens, go through `client` with the lock `turn` held, so that both share
    nonces and the rate limit.
    """
    plain = client.exchange
    exchange = getattr(ccxt.pro, plain.id)({name: getattr(plain, name) for name in _SHARED})
    exchange.options["watchPositions"] = {"fetchPositionsSnapshot": False}
    exchange.set_markets(listings)
    use_proxy(exchange)
    connection = exchange.client

    def request(*arguments: object) -> object:
        with turn:
            return plain.fetch2(*arguments)

    def redirected(url: str) -> object:
        # ccxt subscribes only if it finds the connection under the address that it asked for.
        exchange.clients[url] = connection(client.address(url))
        return exchange.clients[url]

    exchange.fetch2 = lambda *arguments: asyncio.to_thread(request, *arguments)
    exchange.client = redirected
    exchange.milliseconds = plain.milliseconds
    exchange.seconds = plain.seconds
    return exchange
