"""Any ccxt exchange as a `Venue`, through ccxt's unified methods.

A named exchange is a subclass. It sets the constants, and overrides underscored methods where those do not suffice.
Start a new one from `ccxt_table.py`.

This class assumes little. It rests no stops, since exchanges differ in how a triggered stop can be traced, and it looks
orders up in the order lists, since many `fetch_order` methods ignore the client id and answer "not found".
"""

import asyncio
import inspect
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from decimal import Decimal
from functools import lru_cache
from threading import Event, Semaphore
from typing import Any, ClassVar, Literal

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import Client, exact
from quorum.connectors.venues.ccxt_pushes import follow, streaming
from quorum.connectors.venues.credentials import Credentials, place_of
from quorum.connectors.venues.hanging_requests import GaveWayError
from quorum.connectors.venues.private_keys import signable
from quorum.connectors.venues.protocol import PATIENCE_S, Venue, read_trades
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.errors import SecretError, VenueError
from quorum.schemas.venue import (
    IN_FLIGHT_S,
    Access,
    FundingReport,
    Holdings,
    Market,
    OrderReport,
    Placement,
    Quote,
    Refusal,
    TradeReport,
)

Row = dict[str, Any]
MINUTE_MS = 60_000
DAY_MS = 86_400_000
SLACK_MS = 10 * MINUTE_MS
"""Allowance for clock skew and for the time between sending an order and its `send_by`."""
HISTORY_MS = 89 * DAY_MS
"""Exchanges refuse queries that reach back more than about three months."""
EARLIEST_MS = 10**12
"""A time in 2001. ccxt passes on some exchanges' seconds as if they were ms."""
COLLAR = Decimal("1.005")
"""Limit, relative to the ask, of an IOC order that stands in for a market buy."""
_STATUSES: dict[str, Any] = {"closed": "filled"} | {each: each for each in ("open", "canceled", "expired", "rejected")}


class CcxtVenue(Venue):
    """An account at a ccxt exchange. The constructor connects to nothing; it raises VenueError if it is unsuitable."""

    OPTIONS: ClassVar[Mapping[str, object]] = {}
    """ccxt's `options`."""
    REFUSALS: ClassVar[Mapping[str, str]] = {}
    """Kind of refusal by a part of the exchange's message, where ccxt's class of error is too coarse."""
    OPEN: ClassVar[tuple[str, ...]] = ("open", "canceling")
    """Statuses of an order that can still trade. ccxt passes on those that it does not know."""
    HAS_DERIVATIVES: ClassVar[bool] = False
    """Whether the adapter supports perpetuals and futures.

    The generic adapter does not, because ccxt unifies neither margin modes nor the sign of funding.
    """
    HAS_STOPS: ClassVar[bool] = False
    HAS_PUSHES: ClassVar[bool] = False
    """Whether ccxt.pro's `watch_my_trades` has been tested."""
    HAS_UNIQUE_IDS: ClassVar[bool] = False
    AMENDS_STOPS: ClassVar[tuple[str, ...]] = ()
    ATTACHES_STOPS: ClassVar[tuple[str, ...]] = ()
    """The ccxt market types, such as `swap`, in which an entry order can carry its stop."""
    IN_FLIGHT_S: ClassVar[int] = IN_FLIGHT_S
    LOOKUP_S: ClassVar[int] = 0
    """Seconds between lookups of a resting entry that the rate limit allows; 0 if it leaves no room for them."""
    PAGING: ClassVar[tuple[int, int] | None] = None
    """The most rows and the longest span in ms that one request may ask for, if ccxt does not know them."""
    BURST_S: ClassVar[float] = 0.0
    """Seconds' worth of the rate limit that may be used at once."""
    HAS_RAW_ED25519: ClassVar[bool] = False
    """Whether ccxt takes an Ed25519 key only in base64, and not in PEM."""
    TESTNET: ClassVar[str] = ""
    """ccxt's method that switches to play money, if there is one that we have checked."""

    def __init__(
        self,
        account: AccountSettings,
        instruments: Sequence[Instrument],
        credentials: Credentials,
        url: str | None = None,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        self.instruments = instruments
        self._clock = clock
        self.patience_s = PATIENCE_S
        is_spot = all(instrument.kind == "spot" for instrument in instruments)
        self._is_spot = is_spot
        self._is_testnet = account.testnet
        options = {"defaultType": "spot" if is_spot else "swap", **self.OPTIONS}
        self._account = account
        secret_place = place_of(account, "SECRET")
        secret = signable(credentials.secret, secret_place, has_raw_ed25519=self.HAS_RAW_ED25519)
        keys = replace(credentials, secret=secret)
        self._client = Client(account.exchange, keys, secret_place, url, options, self.BURST_S, clock)
        self.exchange = self._client.exchange
        if credentials.key and self.exchange.requiredCredentials.get("password") and not credentials.password:
            raise SecretError(f"the key's passphrase is missing: set {place_of(account, 'PASSWORD')}")
        if account.testnet:
            getattr(self.exchange, self.TESTNET)(True)  # noqa: FBT003
        self._configure()
        self._listings: dict[str, Row] = {}
        self._markets: dict[str, Market] = {}
        self._is_loaded = False
        self._pushed: set[str] = set()
        self._skew_ms: int | None = None
        self._fees = lru_cache(maxsize=None)(self._fetch_fees)
        self._opening_price = lru_cache(maxsize=1024)(self._fetch_opening_price)
        if not is_spot and any(instrument.kind == "spot" for instrument in instruments):
            raise VenueError(f"{account.exchange}: spot and derivatives have separate wallets; use an account for each")
        if not (is_spot or self.HAS_DERIVATIVES):
            raise VenueError(f"{account.exchange}: only spot is supported here; see `quorum venue list`")
        if not self._can_find():
            raise VenueError(
                f"{account.exchange}: ccxt cannot look up its orders and trades by client id, so a lost response could"
                " lead to a second order; use another exchange"
            )

    def access(self) -> Access:
        self._skew_ms = None
        with self._connected():
            access = self._access()
            return replace(access, can_withdraw=bool(access.can_withdraw)) if self._is_testnet else access

    def prepare(self, instrument: Instrument) -> None:
        if not self._is_spot:
            with self._connected():
                self._prepare(instrument)

    def markets(self) -> list[Market]:
        with self._giving_way(), self._connected(reload=True):
            return [self._with_fees(market) for market in self._markets.values()]

    def quote(self, instrument: str) -> Quote:
        with self._giving_way(), self._connected():
            return self._quote(instrument)

    def place(self, placements: Sequence[Placement]) -> list[OrderReport] | Refusal:
        try:
            with self._client.urgently(), self._connected():
                market = self._markets[placements[0].instrument]
        except VenueError as error:
            return Refusal(kind="busy", reason=str(error))
        if problem := market.objection(placements):  # ccxt would round without saying so
            return Refusal(kind="invalid", reason=problem)
        first = placements[0]
        is_entry = first.side == "buy" if market.kind == "spot" else not first.reduce_only
        with (
            self._client.placing(placements, self.patience_s if first.is_repeatable else 0),
            self._client.giving_way(lambda: is_entry and self._symbol(first.instrument) in self._pushed),
        ):
            try:
                return self._place(placements)
            except Exception as error:  # noqa: BLE001 - ccxt's parsers raise anything
                failure = self._failure(error)
                refusal = self._client.refusal(error)
        # ccxt files some exchanges' timeouts under InvalidOrder, so only a named adapter trusts that.
        if refusal is None or (type(self) is CcxtVenue and refusal.kind == "invalid" and self._client.has_sent):
            raise failure
        kinds = (kind for words, kind in self.REFUSALS.items() if words in refusal.reason)
        return replace(refusal, kind=next(kinds, refusal.kind))

    def cancel(self, placement: Placement, venue_order: str) -> None:
        impatiently = self._client.giving_way(lambda: True)  # a stop may be gone, and only a lookup says so
        with self._client.urgently(), self._connected(), impatiently, suppress(ccxt.OrderNotFound, GaveWayError):
            self._cancel(placement, venue_order)

    def amend(self, placement: Placement) -> None:
        with self._client.urgently(), self._connected(), suppress(ccxt.ExchangeError):  # refused: it is then replaced
            self._amend(placement)

    def listen(self, turn: Semaphore, stopping: Event) -> None:
        def connect() -> object:
            with self._connected():
                exchange = streaming(self._client, turn, list(self._listings.values()))
                if self._is_testnet:
                    getattr(exchange, self.TESTNET)(True)  # noqa: FBT003
                return exchange

        if self.HAS_PUSHES:
            asyncio.run(follow(self._client, turn, stopping, connect, self._pushed.add))

    def pushed(self) -> tuple[str, ...]:
        symbols = {self._pushed.pop() for _ in range(len(self._pushed))}  # the other thread only adds
        return tuple(name for name, listing in self._listings.items() if symbols and listing["symbol"] in symbols)

    def find(self, placement: Placement) -> OrderReport | None:
        with self._giving_way(), self._connected():
            return self._find(placement)

    def client_id(self, instrument: str, venue_order: str) -> str:
        with self._connected(), suppress(ccxt.OrderNotFound, ccxt.NotSupported):
            return self._report(instrument, self.exchange.fetch_order(venue_order, self._symbol(instrument))).id
        return ""

    def open_orders(self, instrument: str) -> list[OrderReport]:
        with self._giving_way(), self._connected():
            return self._open_orders(instrument)

    def trades(self, instrument: str, since: int) -> list[TradeReport]:
        def read(row: Row) -> TradeReport | None:
            with self._connected():
                return self._listed_trade(instrument, row)

        with self._connected():
            rows = self._trades(instrument, since // NS_PER_MS)
        return read_trades(rows, read)

    def funding(self, instrument: str, since: int) -> list[FundingReport]:
        with self._giving_way(), self._connected():
            if self._markets[instrument].kind != "perpetual":
                return []
            return [
                FundingReport(
                    id=str(row["id"] or row["timestamp"]),
                    instrument=instrument,
                    amount=-exact(row["amount"]),
                    at=row["timestamp"] * NS_PER_MS,
                )
                for row in self._history("fetchFundingHistory", instrument, since // NS_PER_MS)
            ]

    def holdings(self) -> Holdings:
        with self._giving_way(), self._connected():
            balances, used = self._balances()
            limits = {}
            positions = {
                name: balances.get(market.base, Decimal(0)) if market.kind == "spot" else Decimal(0)
                for name, market in self._markets.items()
            }
            locked = {name: used[market.base] for name, market in self._markets.items() if market.base in used}
            names = {self._symbol(name): name for name, market in self._markets.items() if market.kind != "spot"}
            for row in self.exchange.fetch_positions(list(names)) if names else ():
                if row["symbol"] in names and (size := abs(exact(row["contracts"] or 0))):
                    positions[names[row["symbol"]]] += {"long": size, "short": -size}[row["side"]]
                    if limit := exact(row["liquidationPrice"] or 0):
                        limits[names[row["symbol"]]] = limit
            return Holdings(balances=balances, positions=positions, locked=locked, liquidation_prices=limits)

    def record(self, note: Callable[[Row], None]) -> None:
        """Pass every further request and its answer to `note`, without headers, keys and signatures."""
        self._client.note = note

    def close(self) -> None:
        self.exchange.session.close()

    def _giving_way(self) -> AbstractContextManager[None]:
        """Give up a read that hangs once a trade is pushed, so that the executor can list it."""
        return self._client.giving_way(lambda: any(each["symbol"] in self._pushed for each in self._listings.values()))

    @contextmanager
    def _connected(self, *, reload: bool = False) -> Iterator[None]:
        """Set the clock and load the markets if necessary, and turn any error into a VenueError."""
        self._client.answer = ""
        self._client.patience_s = 0 if type(self) is CcxtVenue else self.patience_s  # some exchanges cancel by GET
        try:
            if self._skew_ms is None and self.exchange.has.get("fetchTime"):
                # Measured after the response, so that our timestamps are never ahead of the exchange's clock.
                self._skew_ms = self.exchange.fetch_time() - self._clock() // NS_PER_MS
                self.exchange.options["timeDifference"] = -self._skew_ms
            if reload or not self._is_loaded:
                self._load_markets()
            yield
        except Exception as error:  # noqa: BLE001 - ccxt's parsers raise anything
            raise self._failure(error) from None  # the cause contains the signed URL

    def _load_markets(self) -> None:
        self.exchange.load_markets(reload=True)
        self._listings = {}
        self._markets = {}
        self._is_loaded = False
        for name in (each.id for each in self.instruments):
            with suppress(ccxt.BadSymbol, ArithmeticError):  # delisted, or listed without its trading filters
                self._listings[name] = self.exchange.market(name.partition("@")[0])
                self._markets[name] = self._market(name, self._listings[name])
        self._is_loaded = True

    def _configure(self) -> None:
        """Adjust ccxt where it has no option."""

    def _prepare(self, instrument: Instrument) -> None:
        """Set a derivative's leverage and margin mode."""

    def _amend(self, placement: Placement) -> None:
        """Send a stop's new quantity and trigger."""

    def _now_ms(self) -> int:
        """Return the time by the exchange's clock."""
        return self._clock() // NS_PER_MS + (self._skew_ms or 0)

    def _local_time(self, exchange_ms: int | str | None) -> int | None:
        """Convert a time by the exchange's clock to ns by the local one. Return None if it is missing, or not in ms."""
        at_ms = int(exchange_ms or 0)
        return (at_ms - (self._skew_ms or 0)) * NS_PER_MS if at_ms >= EARLIEST_MS else None

    def _failure(self, error: Exception) -> VenueError:
        if isinstance(error, (ccxt.InvalidNonce, ccxt.AuthenticationError)):
            self._skew_ms = None
        return self._client.failure(error)

    def _symbol(self, instrument: str) -> str:
        return str(self._listings[instrument]["symbol"])

    def _feature(self, instrument: str, method: str) -> Row:
        listing = self._listings[instrument]
        features = (self.exchange.features or {}).get(listing["type"]) or {}
        return (features if listing["spot"] else features.get("linear") or {}).get(method) or {}

    def _order_lists(self) -> list[str]:
        """Return the methods that together list ended orders, including cancelled ones, which may have traded."""
        choices = (["fetchCanceledAndClosedOrders"], ["fetchOrders"], ["fetchClosedOrders", "fetchCanceledOrders"])
        return next((methods for methods in choices if all(map(self.exchange.has.get, methods))), [])

    def _can_find(self) -> bool:
        if type(self) is not CcxtVenue:
            return True
        parser = inspect.getsource(self.exchange.parse_order)  # ccxt has no flag for client ids
        has_ids = "'clientOrderId'" in parser and "'clientOrderId': None" not in parser
        needed = ("createOrder", "cancelOrder", "fetchOpenOrders", "fetchMyTrades")
        return has_ids and bool(self._order_lists()) and all(map(self.exchange.has.get, needed))

    def _access(self) -> Access:
        self._balances()
        return Access(can_trade=None, can_withdraw=None, clock_skew_ms=self._skew_ms)

    def _market(self, instrument: str, listing: Row) -> Market:
        if not listing["spot"] and (listing["option"] or not listing["linear"]):
            raise VenueError(f"{instrument}: only spot markets and linear contracts can be traded")
        if self.exchange.precisionMode != ccxt.TICK_SIZE:
            raise VenueError(f"{instrument}: the exchange has no fixed lot and tick sizes; use another exchange")

        kind: Literal["spot", "perpetual", "future"]
        if listing["spot"]:
            kind = "spot"
        elif listing["swap"]:
            kind = "perpetual"
        else:
            kind = "future"
        return Market(
            instrument=instrument,
            kind=kind,
            base=listing["base"],
            quote=listing["quote"],
            lot_size=exact(listing["precision"]["amount"]),
            tick_size=exact(listing["precision"]["price"]),
            min_quantity=exact(listing["limits"]["amount"]["min"] or 0),
            max_quantity=exact((listing["limits"].get("market") or {}).get("max") or 0),
            min_notional=exact(listing["limits"]["cost"]["min"] or 0),
            multiplier=exact(listing["contractSize"] or 1),
            has_stops=self.HAS_STOPS,
            has_unique_ids=self.HAS_UNIQUE_IDS,
            amends_stops=listing["type"] in self.AMENDS_STOPS,
            attaches_stops=listing["type"] in self.ATTACHES_STOPS,
            in_flight_s=self.IN_FLIGHT_S,
            lookup_s=self.LOOKUP_S,
            has_reduce_only=not listing["spot"],
            status="suspended" if listing["active"] is False else "trading",
        )

    def _with_fees(self, market: Market) -> Market:
        """Add the account's own fee rates if the exchange tells them."""
        return replace(market, **self._fees(market.instrument)) if self.exchange.has.get("fetchTradingFee") else market

    def _fetch_fees(self, instrument: str) -> dict[str, Decimal]:
        with suppress(ccxt.BaseError, ArithmeticError):  # trading does not need them
            fees = self.exchange.fetch_trading_fee(self._symbol(instrument))
            return {f"{side}_bps": exact(fees[side]) * 10_000 for side in ("maker", "taker")}
        return {}

    def _quote(self, instrument: str) -> Quote:
        book = self.exchange.fetch_order_book(self._symbol(instrument))
        bids, asks = ([exact(level[0]) for level in book[side]] for side in ("bids", "asks"))
        return Quote(
            instrument=instrument,
            bid=max(bids, default=Decimal(0)),
            ask=min(asks, default=Decimal(0)),
            at=self._local_time(book["timestamp"]),
        )

    def _params(self, placement: Placement) -> Row:
        params: Row = {"clientOrderId": placement.id}
        if placement.trigger_price:
            name = "takeProfitPrice" if placement.order_type == "take_profit" else "stopLossPrice"
            params[name] = f"{placement.trigger_price:f}"
        if placement.limit_price and placement.time_in_force != "gtc":
            params |= {"timeInForce": "IOC"} if placement.time_in_force == "ioc" else {"postOnly": True}
        if placement.reduce_only and self._markets[placement.instrument].has_reduce_only:
            params["reduceOnly"] = True
        return params

    def _place(self, placements: Sequence[Placement]) -> list[OrderReport]:
        (placement,) = placements
        name = placement.instrument
        is_market_buy = placement.side == "buy" and not (placement.limit_price or placement.trigger_price)
        if is_market_buy and self._feature(name, "createOrder").get("marketBuyRequiresPrice"):
            tick = self._markets[name].tick_size
            placement = replace(
                placement, limit_price=self._quote(name).ask * COLLAR // tick * tick, time_in_force="ioc"
            )
        kind, price = ("limit", f"{placement.limit_price:f}") if placement.limit_price else ("market", None)
        row = self.exchange.create_order(
            self._symbol(name), kind, placement.side, f"{placement.quantity:f}", price, self._params(placement)
        )
        known = {"clientOrderId": placement.id, "side": placement.side, "amount": placement.quantity}
        return [
            self._report(name, row | known | ({"status": "open"} if None in (row["filled"], row["status"]) else {}))
        ]

    def _cancel(self, placement: Placement, venue_order: str) -> None:
        if number := venue_order or ((found := self._find(placement)) and found.venue_order):
            self.exchange.cancel_order(number, self._symbol(placement.instrument))

    def _find(self, placement: Placement) -> OrderReport | None:
        name = placement.instrument
        # Open orders come first, so that an order that ends in between is in one of the lists.
        reports = self._open_orders(name)
        for method in self._order_lists():
            if not any(placement.id in report.id for report in reports):
                rows = self._history(method, name, placement.send_by // NS_PER_MS - SLACK_MS)
                reports += [self._report(name, row) for row in rows]
        for report in reversed(reports):
            if placement.id in report.id:  # some exchanges add a prefix
                return replace(report, id=placement.id)
        if any((each.id, each.side, each.quantity) == ("", placement.side, placement.quantity) for each in reports):
            raise VenueError(f"{name}: an order like {placement.id} is listed without a client id; check it by hand")
        return None

    def _open_orders(self, instrument: str) -> list[OrderReport]:
        rows = self.exchange.fetch_open_orders(self._symbol(instrument))  # some exchanges list them without a status
        return [self._report(instrument, row | {"status": row["status"] or "open"}) for row in rows]

    def _report(self, instrument: str, row: Row) -> OrderReport:
        if not row["id"]:
            raise ccxt.BadResponse("an order has no id")
        quantity = exact(row["amount"] or 0)
        status = _STATUSES["open" if row["status"] in self.OPEN else row["status"]]
        filled = exact(row["filled"] if status == "filled" else row["filled"] or 0)
        return OrderReport(
            id=row["clientOrderId"] or "",
            venue_order=row["id"],
            instrument=instrument,
            side=row["side"],
            quantity=quantity,
            filled=filled,
            status="expired" if status == "filled" and filled < quantity else status,
            trigger_price=exact(row.get("triggerPrice") or 0) or None,
        )

    def _trades(self, instrument: str, since_ms: int) -> list[Row]:
        return self._history("fetchMyTrades", instrument, since_ms)

    def _history(self, method: str, instrument: str, since_ms: int) -> list[Row]:
        """Read a list from a time on. A span that fills a page is halved, whichever end the exchange cuts off."""
        feature = self._feature(instrument, method)
        limit, span_ms = self.PAGING or (
            min(feature.get("limit") or 50, 1000),
            (feature.get("untilDays") or 7) * DAY_MS,
        )
        now_ms = self._now_ms()

        def read(start: int, end: int) -> list[Row]:
            params = {"until": end} if end < now_ms else {}
            page: list[Row] = getattr(self.exchange, method)(self._symbol(instrument), start, limit, params)
            if len(page) < limit:
                return [row for row in page if not params or (row["timestamp"] or 0) <= end]
            if start >= min(end, now_ms):
                raise VenueError(f"{instrument}: {method} has more than {limit} rows that cannot be read page by page")
            middle = (start + min(end, now_ms)) // 2
            return read(start, middle) + read(middle + 1, end)

        step_ms = span_ms - SLACK_MS
        starts = range(max(since_ms, now_ms - HISTORY_MS), max(since_ms, now_ms) + 1, step_ms)
        return [row for start in starts for row in read(start, start + step_ms - 1)]

    def _listed_trade(self, instrument: str, row: Row) -> TradeReport | None:
        """Read a row of `_trades`. Return None if it is no trade in the instrument."""
        self._client.focus(row.get("info", row))
        return self._trade(instrument, row)

    def _trade(self, instrument: str, row: Row) -> TradeReport:
        market = self._markets[instrument]
        fees = [fee for fee in row["fees"] or [row["fee"] or {}] if exact(fee.get("cost") or 0)]
        currency, *others = {fee["currency"] or market.quote for fee in fees} or {market.quote}
        if others or not (row["id"] and row["order"]):
            raise ccxt.BadResponse(
                f"{instrument}: trade {row['id']} has no id, no order, or fees in several currencies"
            )
        pair = f"{currency}/{market.quote}"
        minute_ms = row["timestamp"] // MINUTE_MS * MINUTE_MS
        return TradeReport(
            id=row["id"],
            venue_order=row["order"],
            instrument=instrument,
            side=row["side"],
            quantity=exact(row["amount"]),
            price=exact(row["price"]),
            fee=sum((exact(fee["cost"]) for fee in fees), Decimal(0)),
            fee_currency=currency,
            fee_price=None if currency in (market.base, market.quote) else self._opening_price(pair, minute_ms),
            is_maker=row["takerOrMaker"] == "maker",
            at=row["timestamp"] * NS_PER_MS,
        )

    def _fetch_opening_price(self, pair: str, minute_ms: int) -> Decimal | None:
        """Return a minute's first price, which is the same whenever a trade is read."""
        symbol = pair if pair in self.exchange.markets else f"{pair}:{pair.partition('/')[2]}"
        with suppress(ccxt.ExchangeError, IndexError):
            return exact(self.exchange.fetch_ohlcv(symbol, "1m", minute_ms, 1)[0][1])
        return None

    def _balances(self) -> tuple[dict[str, Decimal], dict[str, Decimal]]:
        """Return the total of each currency, and the part that spot orders lock."""
        found = self.exchange.fetch_balance()
        totals, used = ({k: exact(x) for k, x in found[part].items() if x is not None} for part in ("total", "used"))
        return totals, used
