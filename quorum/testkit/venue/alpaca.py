"""Alpaca's trading and market data APIs in front of a `Broker`, with the fields that Alpaca's own SDK requires."""

# ruff: noqa: C408 - keywords keep the rows short

from collections.abc import Iterator
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from math import prod
from typing import ClassVar
from uuid import UUID

from quorum.schemas.base import NS_PER_DAY, NS_PER_MS, NS_PER_S
from quorum.schemas.events.execution import OrderType, TimeInForce
from quorum.schemas.venue import Market, Placement, TradeReport
from quorum.testkit.venue.account import AcceptedOrder
from quorum.testkit.venue.broker import ACTIONS_HOUR, Booking, Broker, BrokerDividend, StockSplit, in_new_york, time_on
from quorum.testkit.venue.dialects import SIZE, error_table
from quorum.testkit.venue.server import ExchangeApi, HttpRequest, ResponseError, Route, Row
from quorum.testkit.venue.tape import TapeCandle, candles

ACCOUNT_ID = "904837e3-3b76-47ec-b432-046db621571b"
DAY_S = 86_400
UNITS_S = {"Min": 60, "T": 60, "Hour": 3600, "H": 3600, "Day": DAY_S, "D": DAY_S}
LIVES: dict[str, TimeInForce] = {"gtc": "gtc", "day": "gtc", "ioc": "ioc", "opg": "open", "cls": "close"}


def _error(code: int, text: str) -> ResponseError:
    return ResponseError(code // 100_000, {"code": code, "message": text})


class Alpaca(ExchangeApi):
    """Simulates Alpaca's trading API and market data API on one host. Market data needs no key."""

    engine: Broker
    ERRORS: ClassVar = error_table(
        _error(42210000, "invalid"),
        duplicate=_error(40010001, "client_order_id must be unique"),
        would_trigger=_error(42210000, "stop price must be less than current price"),
        funds=_error(40310000, "insufficient buying power"),
        shares=_error(40310000, "insufficient qty available for order"),
        reduce_only=_error(42210000, "position intent mismatch"),
        wash=_error(40310000, "potential wash trade detected. use complex orders"),
        tick=_error(42210000, "sub-penny increment does not fulfill minimum pricing criteria"),
        fraction=_error(42210000, "fractional orders must be DAY orders"),
        hard_to_borrow=_error(42210000, "only day orders are allowed for hard-to-borrow asset"),
        short=_error(42210000, "asset cannot be sold short"),
        # Our words. Users report that Alpaca may also accept such an order and never fill it.
        time_in_force=_error(42210000, "time_in_force is not enabled for this account"),
    )

    def authenticate(self, request: HttpRequest) -> None:
        if [request.headers.get(f"apca-api-{name}") for name in ("key-id", "secret-key")] != [self.key, self.secret]:
            raise _error(40110000, "request is not authorized")

    def symbols(self, market: Market) -> tuple[str, ...]:
        return (market.base,)

    def routes(self) -> dict[str, Route]:
        last_trades: dict[str, Route] = {
            f"GET /v2/stocks/{each.base}/trades/latest": ("public", partial(self.last_trade, name))
            for name, each in self.engine.markets.items()
        }
        return {
            **last_trades,
            "GET /v2/stocks/quotes/latest": ("public", self.quotes),
            "GET /v2/stocks/bars": ("public", self.bars),
            "GET /v1/corporate-actions": ("public", self.corporate_actions),
            "GET /v2/clock": ("public", self.clock),
            "GET /v2/calendar": ("public", self.calendar),
            "GET /v2/assets/*": ("public", self.asset),
            "GET /v2/account": ("account", self.account),
            "GET /v2/positions": ("account", self.positions),
            "POST /v2/orders": ("place", self.place),
            "DELETE /v2/orders/*": ("cancel", self.cancel),
            "GET /v2/orders": ("orders", self.orders),
            "GET /v2/orders/*": ("orders", self.lookup),
            "GET /v2/orders:by_client_order_id": ("orders", lambda p: self.row(self.engine.find(p["client_order_id"]))),
            "GET /v2/account/activities": ("trades", lambda p: self.activities(p, p.get("activity_types", ""))),
            "GET /v2/account/activities/*": ("trades", lambda p: self.activities(p, p["*"])),
        }

    def _chosen(self, p: Row) -> dict[str, str]:
        """Return the tickers that a request names, or else all, by instrument."""
        return {name: m.base for name, m in self.engine.markets.items() if _is_among(m.base, p.get("symbols", ""))}

    def clock(self, _: Row) -> Row:
        now = self.engine.now()
        upcoming = self.engine.upcoming()
        opens = next((each.opens for each in upcoming if each.opens > now), now + NS_PER_DAY)
        closes = upcoming[0].closes if upcoming else now + NS_PER_DAY
        return dict(timestamp=_iso(now), is_open=self.engine.is_open, next_open=_iso(opens), next_close=_iso(closes))

    def calendar(self, p: Row) -> list[Row]:
        hours = (map(in_new_york, each) for each in self.engine.sessions or ())
        rows = (dict(date=f"{start:%Y-%m-%d}", open=f"{start:%H:%M}", close=f"{end:%H:%M}") for start, end in hours)
        return [row for row in rows if p.get("start", "")[:10] <= row["date"] <= p.get("end", "9999")]

    def asset(self, p: Row) -> Row:
        market = next((each for each in self.engine.markets.values() if each.base == p["*"]), None)
        if market is None:
            raise _error(40410000, f"asset not found for {p['*']}")
        row: Row = {"id": _asset_id(market.base), "class": "us_equity", "exchange": "ARCA", "symbol": market.base}
        is_shortable = market.instrument not in self.engine.unshortable
        is_easy_to_borrow = is_shortable and market.instrument not in self.engine.hard_to_borrow
        row |= dict(shortable=is_shortable, easy_to_borrow=is_easy_to_borrow)
        row |= dict(status="active", tradable=market.status == "trading")
        return row | dict(marginable=True, fractionable=market.lot_size < 1)

    def last_trade(self, instrument: str, _: Row) -> Row:
        if not self.engine.tape[instrument]:
            raise _error(40410000, f"no trade found for {self.symbol(instrument)}")
        last = self.engine.tape[instrument][-1]
        trade = dict(t=_iso(last.at), p=float(last.price), s=int(last.quantity), i=last.number, x="V")
        if stale := self.engine.stale_quotes.get(instrument):
            trade |= dict(t=_iso(stale.at or 0), p=float(stale.bid))
        return dict(symbol=self.symbol(instrument), trade=trade)

    def quotes(self, p: Row) -> Row:
        return dict(quotes={ticker: self._quote(n) for n, ticker in self._chosen(p).items() if n in self.engine.quotes})

    def _quote(self, instrument: str) -> Row:
        """Return the last quote. It is current while the stock trades, and otherwise as old as its price."""
        last = self.engine.tape[instrument][-1]
        quote = self.engine.published_quote(instrument)
        at, bid = (quote.at or 0, quote.bid) if self.engine.is_trading(instrument) else (last.at, last.price)
        prices: Row = dict(t=_iso(at), bp=float(bid), ap=float(bid + quote.ask - quote.bid))
        return prices | dict.fromkeys(("bs", "as"), int(SIZE))

    def bars_of(self, instrument: str, length_s: int, since_s: int) -> list[TapeCandle]:
        """Return unadjusted candles, oldest first, with the unfinished one. Days start at midnight UTC here."""
        return list(candles(self.engine.tape[instrument], length_s, since_s))

    def bars(self, p: Row) -> Row:
        unit = p["timeframe"].lstrip("0123456789")
        length_s = int(p["timeframe"].removesuffix(unit)) * UNITS_S[unit]
        start = _ms(p["start"])
        end = _ms(p.get("end", "9999-01-01"))
        found = [
            (ticker, row)
            for name, ticker in sorted(self._chosen(p).items())
            for candle in self.bars_of(name, length_s, start // 1000 // length_s * length_s)
            if start <= _ms((row := self._bar(name, candle, length_s, p.get("adjustment", "raw")))["t"]) <= end
        ]
        first = int(p.get("page_token", 0))
        after = first + int(p.get("limit", 1000))
        page: dict[str, list[Row]] = {}
        for ticker, row in found[first:after]:
            page.setdefault(ticker, []).append(row)
        return dict(bars=page, next_page_token=str(after) if after < len(found) else None)

    def _bar(self, instrument: str, candle: TapeCandle, length_s: int, adjustment: str) -> Row:
        """Return a bar, adjusted for splits on request but never for dividends. A day starts at New York's midnight."""
        day = datetime.fromtimestamp(candle.start_s, UTC).date()
        at = time_on(day) if length_s == DAY_S else candle.start_s * NS_PER_S
        splits = (
            each for each in self.engine.actions if isinstance(each, StockSplit) and each.instrument == instrument
        )
        since = (s for s in splits if at < time_on(s.ex_date) and time_on(s.ex_date, ACTIONS_HOUR) <= self.engine.now())
        ratio = prod(Decimal(each.new) / each.old for each in since) if adjustment in ("split", "all") else 1
        values = (*candle.prices, candle.turnover / (candle.volume or 1))
        prices: Row = {key: float(value / ratio) for key, value in zip((*"ohlc", "vw"), values, strict=True)}
        return prices | dict(t=_iso(at), v=float(candle.volume * ratio), n=candle.trades)

    def corporate_actions(self, p: Row) -> Row:
        """List actions by `process_date`, which for a dividend is the day of its payment. The default is today's."""
        today = str(in_new_york(self.engine.now()).date())
        chosen = self._chosen(p)
        start, end = (date.fromisoformat(p.get(name, today)) for name in ("start", "end"))
        found: dict[str, list[Row]] = {}
        for number, action in enumerate(self.engine.actions, 1):
            kind, row = _announcement(action)
            if (
                action.instrument in chosen
                and _is_among(kind, p.get("types", ""))
                and start <= row["process_date"] <= end
            ):
                row |= dict(id=UUID(int=number, version=4), symbol=chosen[action.instrument])
                found.setdefault(f"{kind}s", []).append(row)
        return dict(corporate_actions=found, next_page_token=None)

    def account(self, _: Row) -> Row:
        broker = self.engine
        row: Row = dict.fromkeys(("account_blocked", "trading_blocked", "trade_suspended_by_user"), False)
        row |= dict(account_number="PA4711", id=ACCOUNT_ID, status="ACTIVE", currency="USD")
        row |= dict.fromkeys(("buying_power", "regt_buying_power"), broker.buying_power)
        row |= dict(multiplier=str(broker.multiplier), shorting_enabled=broker.multiplier > 1)
        return row | dict(cash=broker.cash, equity=broker.equity)

    def positions(self, _: Row) -> list[Row]:
        return [self._position(name) for name in self.engine.markets if self.engine.position(name)]

    def _position(self, instrument: str) -> Row:
        ticker = self.symbol(instrument)
        held = self.engine.account.positions[instrument]
        row: Row = dict(symbol=ticker, asset_id=_asset_id(ticker), asset_class="us_equity", exchange="ARCA")
        row |= dict(qty=held.quantity, qty_available=self.engine.available(instrument).copy_sign(held.quantity))
        row |= dict(side="long" if held.quantity > 0 else "short", market_value=self.engine.value(instrument))
        return row | dict(cost_basis=held.cost, avg_entry_price=held.cost / held.quantity)

    def place(self, p: Row) -> Row:
        id = p.get("client_order_id") or str(UUID(int=len(self.engine.orders), version=4))
        limit, trigger = (Decimal(p[name]) if p.get(name) else None for name in ("limit_price", "stop_price"))
        stop = Decimal(p["stop_loss"]["stop_price"]) if p.get("order_class") == "oto" else None
        if p["time_in_force"] not in LIVES:
            raise self.ERRORS["time_in_force"]
        untriggered: OrderType = "limit" if limit else "market"
        placement = Placement(
            id=id,
            instrument=self.market(p["symbol"]).instrument,
            side=p["side"],
            order_type="stop" if trigger else untriggered,
            quantity=Decimal(p["qty"]),
            limit_price=limit,
            trigger_price=trigger,
            time_in_force=LIVES[p["time_in_force"]],
            reduce_only=p.get("position_intent") == f"{p['side']}_to_close",
            stop_id=f"leg-{id}" if stop else "",
            stop_price=stop,
            send_by=0,
        )
        return self.row(self.engine.submit([placement], for_the_day=p["time_in_force"] == "day")[0])

    def orders(self, p: Row) -> list[Row]:
        status = p.get("status", "open")
        chosen = self._chosen(p)
        found = self.engine.open_orders() if status == "open" else self.engine.all_orders()
        return [
            self.row(o) for o in found if o.placement.instrument in chosen and (status, o.status) != ("closed", "open")
        ]

    def lookup(self, p: Row) -> Row:
        row = self.row(self.engine.order(UUID(p["*"]).int))
        leg = self.engine.find(f"leg-{row['client_order_id']}") if p.get("nested") else None
        return row | dict(legs=leg and [self.row(leg)])

    def cancel(self, p: Row) -> bytes:
        order = self.engine.order(UUID(p["*"]).int)
        if not self.faults.cancel(order):
            raise _error(42210000, f'order is already in "{self.row(order)["status"]}" state')
        return b""

    def row(self, order: AcceptedOrder | None) -> Row:
        if order is None:
            raise _error(40410000, "order is not found.")
        p = order.placement
        life = "day" if order.is_for_the_day else next(word for word in LIVES if LIVES[word] == p.time_in_force)
        if order.filled:
            waiting = "partially_filled"
        elif self.engine.is_open:
            waiting = "new"
        else:
            waiting = "accepted"
        row: Row = dict(id=UUID(int=order.number), client_order_id=p.id, symbol=self.symbol(p.instrument), side=p.side)
        row |= dict(created_at=_iso(order.at), submitted_at=_iso(order.at), updated_at=_iso(order.updated_at))
        row |= dict(type=p.order_type, limit_price=p.limit_price, stop_price=p.trigger_price, time_in_force=life)
        row |= dict(order_class="oto" if p.stop_id or p.parent else "simple", extended_hours=False)
        row |= dict(qty=p.quantity, filled_qty=order.filled, filled_avg_price=order.average_price or None)
        row |= dict(expires_at=order.expires_at and _iso(order.expires_at))
        row |= dict(replaces=order.replaces and UUID(int=order.replaces))
        row |= dict(replaced_by=order.replaced_by and UUID(int=order.replaced_by))
        return row | dict(status="replaced" if order.replaced_by else order.status.replace("open", waiting))

    def activities(self, p: Row, kinds: str) -> list[Row]:
        since = (_ms(p["after"]) + 1) * NS_PER_MS if "after" in p else 0
        timed = [(each.at, self._fill(each)) for each in self.engine.trades(since=since)]
        for number, booking in enumerate(self.engine.bookings):
            timed += ((booking.at, row) for row in self._booked(number, booking) if booking.at >= since)
        rows = [row for _, row in sorted(timed, key=lambda each: each[0]) if _is_among(row["activity_type"], kinds)]
        if p.get("direction") != "asc":
            rows.reverse()
        first = [row["id"] for row in rows].index(p["page_token"]) + 1 if "page_token" in p else 0
        return self.faults.garble(rows[first : first + int(p.get("page_size", 100))])

    def _fill(self, trade: TradeReport) -> Row:
        order = self.engine.orders[int(trade.venue_order)]
        done = order.filled
        if done != trade.quantity:
            so_far = (t for t in self.engine.fills if t.venue_order == trade.venue_order and int(t.id) <= int(trade.id))
            done = sum((each.quantity for each in so_far), Decimal(0))
        left = order.placement.quantity - done
        row: Row = dict(id=trade.id, activity_type="FILL", transaction_time=_iso(trade.at), side=trade.side)
        row |= dict(order_id=UUID(int=order.number), symbol=self.symbol(trade.instrument), price=trade.price)
        row |= dict(type="partial_fill" if left else "fill", order_status="partially_filled" if left else "filled")
        return row | dict(qty=trade.quantity, cum_qty=done, leaves_qty=left)

    def _booked(self, number: int, booking: Booking) -> Iterator[Row]:
        """Yield a dividend, or the removal of a split's old shares, the new ones, and cash in lieu of a fraction."""
        action = booking.action
        day = in_new_york(booking.at).date()
        rows: list[Row]
        if isinstance(action, BrokerDividend):
            rows = [dict(activity_type="DIV", qty=booking.before, per_share_amount=action.amount)]
            rows[0] |= dict(net_amount=booking.cash, description=f"Cash DIV @ {action.amount}")
        else:
            changes = (("REMOVE", -booking.before), ("ADD", booking.after))
            rows = [dict(activity_type="SPLIT", qty=qty, net_amount="0", description=text) for text, qty in changes]
            if booking.cash:
                rows.append(dict(activity_type="CIL", net_amount=booking.cash, description="Cash in lieu"))
        for part, row in enumerate(rows):
            id = f"{day:%Y%m%d}000000000::{UUID(int=number << 8 | part, version=4)}"
            yield row | dict(id=id, date=day, symbol=action.instrument.partition("@")[0], status="executed")


def _iso(at: int) -> str:
    return datetime.fromtimestamp(at / NS_PER_S, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _ms(iso: str) -> int:
    time = datetime.fromisoformat(iso)
    return round(time.replace(tzinfo=time.tzinfo or UTC).timestamp() * 1000)


def _is_among(word: str, listed: str) -> bool:
    """Return whether a comma-separated filter lets a word pass. An empty one passes all."""
    return not listed or word in listed.split(",")


def _asset_id(ticker: str) -> UUID:
    return UUID(int=int.from_bytes(ticker.encode()[:16]))


def _announcement(action: StockSplit | BrokerDividend) -> tuple[str, Row]:
    """Return the type of a corporate action, and its terms."""
    cusip = "000000000"
    paid = action.payable if isinstance(action, BrokerDividend) else action.ex_date
    row: Row = dict(ex_date=action.ex_date, record_date=action.ex_date, payable_date=paid, process_date=paid)
    if isinstance(action, BrokerDividend):
        return "cash_dividend", row | dict(cusip=cusip, rate=float(action.amount), special=False, foreign=False)
    row |= dict(new_rate=action.new, old_rate=action.old)
    if action.new < action.old:
        return "reverse_split", row | dict(old_cusip=cusip, new_cusip=cusip)
    return "forward_split", row | dict(cusip=cusip)
