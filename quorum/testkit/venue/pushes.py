"""The exchanges' private WebSockets, as far as it takes to log in and hear of fills. Any key is let in."""

from collections.abc import Callable
from select import select
from socket import socket
from typing import NamedTuple

import msgspec

from quorum.schemas.base import NS_PER_MS
from quorum.schemas.venue import Market, TradeReport
from quorum.testkit.venue.engine import MatchingEngine
from quorum.testkit.venue.server import Row


class PushFormat(NamedTuple):
    """The message formats of one simulated exchange's private WebSocket."""

    subscription: str
    """A word of the request that subscribes to fills; empty if connecting is enough."""
    reply: Callable[[Row], Row]
    """The answer to a login, a subscription or a ping."""
    fields: str
    """Its names of a fill's id, order, side, quantity, price and time."""
    message: Callable[[Market, Row], Row]
    spell: Callable[[str], str] = str.lower
    """Writes a side."""


def _alpaca(market: Market, row: Row) -> Row:
    order = row | {"symbol": market.base, "type": "limit"}
    return {"stream": "trade_updates", "data": {"event": "fill", "order": order}}


def _binance(market: Market, row: Row) -> Row:
    row |= {"s": market.base + market.quote, "x": "TRADE"}
    if market.kind == "spot":
        return {"subscriptionId": 0, "event": row | {"e": "executionReport"}}
    return {"e": "ORDER_TRADE_UPDATE", "o": row | {"ps": "BOTH"}}


def _bybit(market: Market, row: Row) -> Row:
    row |= {"category": "spot"} if market.kind == "spot" else {"category": "linear", "createType": "CreateByUser"}
    return {"topic": "execution", "data": [row | {"symbol": market.base + market.quote, "execType": "Trade"}]}


def _okx(market: Market, row: Row) -> Row:
    name = f"{market.base}-{market.quote}" + "-SWAP" * (market.kind != "spot")
    return {"arg": {"channel": "orders"}, "data": [row | {"instId": name}]}


def _hyperliquid(market: Market, row: Row) -> Row:
    return {"channel": "userFills", "data": {"fills": [row | {"coin": "@0" if market.kind == "spot" else market.base}]}}


def _kraken(market: Market, row: Row) -> Row:
    return {"channel": "executions", "data": [row | {"exec_type": "trade", "symbol": f"{market.base}/{market.quote}"}]}


_BINANCE = PushFormat(
    "userDataStream.subscribe",
    lambda asked: {"id": asked["id"], "status": 200, "result": {"subscriptionId": 0}},
    "t i S l L T",
    _binance,
    str.upper,
)
STREAMS = {
    "alpaca": PushFormat(
        "trade_updates",
        lambda asked: (
            {"stream": "listening", "data": asked["data"]}
            if asked["action"] == "listen"
            else {"stream": "authorization", "data": {"status": "authorized"}}
        ),
        "execution_id id side filled_qty filled_avg_price",
        _alpaca,
    ),
    "binance": _BINANCE,
    "binanceusdm": _BINANCE._replace(subscription=""),
    "bybit": PushFormat(
        "execution",
        lambda asked: {"op": asked["op"].replace("ping", "pong"), "success": True},
        "execId orderId side execQty execPrice execTime",
        _bybit,
        str.title,
    ),
    "hyperliquid": PushFormat(
        "userFills",
        lambda asked: {"channel": "pong" if asked["method"] == "ping" else "subscriptionResponse", "data": asked},
        "tid oid side sz px time",
        _hyperliquid,
        lambda side: "AB"[side == "buy"],
    ),
    "kraken": PushFormat(
        "executions",
        lambda asked: {"method": asked["method"].replace("ping", "pong"), "success": True},
        "exec_id order_id side last_qty last_price",
        _kraken,
    ),
    "okx": PushFormat(
        "orders", lambda asked: {"event": asked["op"], "code": "0"}, "tradeId ordId side fillSz fillPx fillTime", _okx
    ),
}
"""By ccxt's id."""


class Pushes:
    """Sends the test venue's fills to subscribed WebSocket clients. Injected faults do not affect these messages."""

    def __init__(self, engine: MatchingEngine, stream: PushFormat) -> None:
        self.engine = engine
        self.stream = stream
        self.subscribers: dict[socket, int] = {}
        """To the number of the engine's fills that each has been through."""

    def __call__(self, client: socket) -> None:
        """Serve a WebSocket from its handshake until the client leaves."""
        from websockets import Frame, Opcode, ServerProtocol, State  # noqa: PLC0415 - it is in an extra

        protocol = ServerProtocol(state=State.OPEN)
        self._subscribe(client, "")
        try:
            while protocol.state is State.OPEN:
                if select([client], [], [], 0.02)[0]:
                    if not (data := client.recv(1 << 16)):
                        return
                    protocol.receive_data(data)
                for frame in protocol.events_received():
                    if isinstance(frame, Frame) and frame.opcode is Opcode.TEXT:
                        text = bytes(frame.data).decode()
                        self._subscribe(client, text)
                        protocol.send_text(self._reply(text))
                while (
                    client in self.subscribers
                    and self.subscribers[client] < len(self.engine.fills)
                    and protocol.state is State.OPEN
                ):
                    protocol.send_text(self._message(self.engine.fills[self.subscribers[client]]))
                    self.subscribers[client] += 1
                client.sendall(b"".join(protocol.data_to_send()))
        finally:
            self.subscribers.pop(client, None)

    def _subscribe(self, client: socket, text: str) -> None:
        if self.stream.subscription in text:
            self.subscribers.setdefault(client, len(self.engine.fills))

    def _reply(self, text: str) -> bytes:
        return b"pong" if text == "ping" else msgspec.json.encode(self.stream.reply(msgspec.json.decode(text)))

    def _message(self, fill: TradeReport) -> bytes:
        values = (
            fill.id,
            fill.venue_order,
            self.stream.spell(fill.side),
            fill.quantity,
            fill.price,
            fill.at // NS_PER_MS,
        )
        row = dict(zip(self.stream.fields.split(), values, strict=False))
        return msgspec.json.encode(self.stream.message(self.engine.markets[fill.instrument], row))


def pushes_at(exchange: str, engine: MatchingEngine) -> Pushes | None:
    """Return an exchange's WebSocket, or None if it is not simulated."""
    return Pushes(engine, STREAMS[exchange]) if exchange in STREAMS else None
