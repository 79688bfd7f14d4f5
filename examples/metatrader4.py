"""Makes a MetaTrader 4 account look like a netting account of the MetaTrader5 package, for `metatrader_bridge.py`.

MetaTrader 4 has no deals and no positions: every fill opens a ticket, even that of a stop. Opposite tickets are then
closed against each other ("Close By"), which trades nothing but rewrites their sizes and comments. So each fill is
first saved in a journal. Whatever else changes the sum of the tickets is reported as someone else's deal.
"""

# ruff: noqa: C408 - keywords keep the rows short

import json
import os
import secrets
import time
from collections.abc import Callable
from contextlib import suppress
from math import fsum
from pathlib import Path
from typing import Any, NamedTuple

Row = dict[str, Any]
START_S = 3
ANSWER_S = 12
SETTLE_S = 2
RETRY_S = 30
"""Time for the advisor to start a request and to answer it, for tickets to settle, and between failures of Close By."""
PLACED = 1
CANCELED = 2
FILLED = 4
DONE = 10009
UNKNOWN = 10012
RETCODES = {3: 10013, 129: 10004, 130: 10015, 131: 10014, 132: 10018, 133: 10017, 134: 10019, 135: 10020, 136: 10021}
RETCODES |= {138: 10004, 141: 10024, 146: 10024, 148: 10033, 149: 10046, 4108: 10013, 4109: 10027, 4112: 10026}
"""MetaTrader 5's code for each error after which nothing has been done."""


class Ticket(NamedTuple):
    """A row of the terminal. Types are numbered as in MetaTrader 5, and times are the server's seconds."""

    number: int
    symbol: str
    type: int
    lots: float
    magic: int
    opened_s: int
    open_price: float
    closed_s: int
    close_price: float
    commission: float

    @property
    def sign(self) -> int:
        """1 if it has bought, -1 if it has sold, and 0 for a pending order."""
        return {0: 1, 1: -1}.get(self.type, 0)


class Terminal:
    """The functions that the bridge calls. They answer from the last `terminal_info`, and raise OSError."""

    def __init__(self, folder: Path, login: int, clock: Callable[[], float] = time.time) -> None:
        self.folder = folder
        self.login = login
        self.clock = clock
        self.path = folder / f"quorum-{login}.json"
        journal = json.loads(self.path.read_bytes()) if self.path.exists() else dict(orders={}, deals=[])
        self.orders: dict[str, Row] = journal["orders"]
        """By the magic number at the broker, which has only 31 bits there."""
        self.deals: list[Row] = journal["deals"]
        self.account: Row = {}
        self.tickets: list[Ticket] = []
        self.unexplained: dict[str, tuple[float, float]] = {}
        """By symbol: the lots that no deal explains, and since when."""
        self.saved_deals = len(self.deals)
        self.retry_at = 0.0

    def ask(self, *words: object) -> Row:
        """Return the advisor's answer to one request."""
        id = secrets.token_hex(8)
        draft = self.folder / "quorum.draft"
        answer = self.folder / "quorum.answer"
        answer.unlink(missing_ok=True)
        draft.write_text("\t".join(map(str, (id, self.login, int(self.clock()) + START_S, *words))), "latin-1")
        draft.replace(self.folder / "quorum.request")
        until = self.clock() + ANSWER_S
        while self.clock() < until:
            time.sleep(0.005)
            with suppress(FileNotFoundError, PermissionError):  # Windows locks a file while it is moved
                if (found := json.loads(answer.read_text("latin-1")))["id"] != id:
                    answer.unlink()  # of a request that was given up
                elif found["result"] is None:
                    raise OSError(f"the terminal is busy, or not connected to account {self.login}")
                else:
                    return dict(found["result"])
        raise OSError(f"metatrader4.mq4 does not answer in {self.folder}; attach it to a chart")

    def terminal_info(self) -> Row:
        """Read all tickets, and record what has traded."""
        self.account = self.ask("account")
        self.tickets = sorted(Ticket(*row) for row in self.account["tickets"])
        for each in sorted(self.tickets, key=lambda each: each.opened_s):
            order = self.orders.get(str(each.magic))
            if order and order["state"] != FILLED:  # after that, the number is on what Close By has left over
                order |= dict(ticket=each.number, state=FILLED if each.sign else CANCELED if each.closed_s else PLACED)
                if each.sign:
                    lots = each.lots or order["volume_initial"]  # Close By sets one ticket's size to 0
                    order["volume_current"] = round(order["volume_initial"] - lots, 8)
                    self._record(each.number, each, each.sign * lots, each.opened_s, each.open_price)
        for symbol in {order["symbol"] for order in self.orders.values()} | {each.symbol for each in self._open()}:
            self._explain(symbol)
        if len(self.deals) > self.saved_deals:
            self._save()
        return dict(connected=True, trade_allowed=self.account["may_trade"], tradeapi_disabled=False)

    def account_info(self) -> Row:
        """Count the commissions of open tickets, which reach the balance only when those close."""
        balance = round(self.account["balance"] + sum(each.commission for each in self._open()), 8)
        rights = dict(login=self.login, margin_mode=0, trade_allowed=True, trade_expert=True)
        return rights | dict(currency=self.account["currency"], balance=balance, trade_mode=self.account.get("mode"))

    def symbol_select(self, symbol: str) -> bool:
        if (info := self.ask("symbol", symbol)) and not info["close_by"]:
            raise OSError(f"the broker forbids Close By in {symbol}, so no ticket could be closed; use another account")
        return bool(info)

    def symbol_info(self, symbol: str) -> Row:
        if not (info := self.ask("symbol", symbol)):
            raise OSError(f"the broker does not list {symbol}")
        return info | dict(filling_mode=0, time_msc=int(info["time"]) * 1000)

    symbol_info_tick = symbol_info

    def positions_get(self) -> list[Row]:
        return [dict(symbol=each.symbol, type=each.type, volume=each.lots) for each in self._open()]

    def orders_get(self) -> list[Row]:
        return [
            dict(symbol=each.symbol, type=each.type, magic=0, comment="", price_open=each.open_price)
            | self.orders.get(str(each.magic), {})
            | dict(ticket=each.number, state=PLACED, volume_initial=each.lots, volume_current=each.lots)
            for each in self.tickets
            if not (each.sign or each.closed_s)
        ]

    def history_orders_get(self, start_s: int, _: int) -> list[Row]:
        return [order for order in self.orders.values() if order["state"] != PLACED and order["sent_s"] >= start_s]

    def history_deals_get(self, start_s: int, _: int) -> list[Row]:
        """Also close two opposite tickets in a symbol that we trade: the executor calls this after each fill."""
        ours = {order["symbol"] for order in self.orders.values()}
        held = [each for each in self._open() if each.symbol in ours and not self.unexplained[each.symbol][0]]
        pair = next(((a.number, b.number) for a in held for b in held if a.symbol == b.symbol and a.sign != b.sign), ())
        if pair and self.clock() >= self.retry_at:
            self.retry_at = self.clock() + RETRY_S
            if (result := self.ask("close_by", *pair))["ticket"] > 0:
                self.retry_at = 0.0
            else:
                print(f"tickets {pair} hedge each other and stay open: error {result['error']}")
        return [deal for deal in self.deals if deal["time_msc"] >= start_s * 1000]

    def order_send(self, request: Row) -> Row:
        """Delete an order, or save one and then send it. Its fill is reported once its ticket is listed."""
        if "order" in request:
            result = self.ask("delete", request["order"])
        else:
            # Counts from the clock, so that a lost journal does not repeat a number.
            magic = max([int(self.clock()) - 10**9, *map(int, self.orders)]) + 1
            sizes = dict.fromkeys(("volume_initial", "volume_current"), request["volume"])
            self.orders[str(magic)] = request | sizes | dict(state=PLACED, sent_s=self.clock())
            self._save()
            lots, price = (f"{request[name]:.8f}" for name in ("volume", "price"))
            result = self.ask(
                "send", request["symbol"], request["type"], lots, price, request.get("deviation", 0), magic
            )
        retcode = DONE if result["ticket"] > 0 else RETCODES.get(result["error"], UNKNOWN)
        return dict(retcode=retcode, comment=f"MetaTrader 4 error {result['error']}", order=result["ticket"], deal=0)

    def _open(self) -> list[Ticket]:
        return [each for each in self.tickets if each.sign and not each.closed_s]

    def _booked(self, symbol: str) -> float:
        return fsum(each["volume"] * (1 - 2 * each["type"]) for each in self.deals if each["symbol"] == symbol)

    def _explain(self, symbol: str) -> None:
        """Record a lasting difference, such as a stop-out, at the price of the last trade in its direction."""
        lots = round(
            sum(each.sign * each.lots for each in self._open() if each.symbol == symbol) - self._booked(symbol), 8
        )
        if symbol not in self.unexplained or self.unexplained[symbol][0] != lots:
            self.unexplained[symbol] = lots, self.clock()
        if lots and self.clock() - self.unexplained[symbol][1] >= SETTLE_S:
            traded = [each for each in self.tickets if each.symbol == symbol and each.sign]
            trades = [(each.opened_s, each.open_price, each) for each in traded if each.sign * lots > 0]
            trades += [
                (each.closed_s, each.close_price, each) for each in traded if each.sign * lots < 0 < each.closed_s
            ]
            for at_s, price, ticket in sorted(trades)[-1:]:
                self._record(f"{ticket.number}-{len(self.deals)}", ticket, lots, at_s, price)
                self.unexplained[symbol] = 0.0, 0.0

    def _record(self, id: object, ticket: Ticket, lots: float, at_s: int, price: float) -> None:
        """A commission pays for the round trip, so only the share of a deal that opens a position has one."""
        opening = min(1.0, max(0.0, 1 + self._booked(ticket.symbol) / lots))
        deal = dict(ticket=id, order=id, symbol=ticket.symbol, type=int(lots < 0), volume=abs(lots), price=price)
        self.deals.append(
            deal | dict(commission=round(ticket.commission * opening, 8), fee=0, swap=0, time_msc=at_s * 1000)
        )

    def _save(self) -> None:
        with self.path.with_suffix(".new").open("w") as file:
            json.dump(dict(orders=self.orders, deals=self.deals), file)
            file.flush()
            os.fsync(file)
        Path(file.name).replace(self.path)
        self.saved_deals = len(self.deals)
