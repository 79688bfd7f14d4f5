"""Kraken spot. ccxt's `fetch_order` would send a client id as `userref`, so orders are looked up in filtered lists."""

import time
from collections.abc import Mapping
from decimal import Decimal
from typing import ClassVar
from uuid import UUID

import ccxt
from msgspec.structs import replace

from quorum.connectors.venues.ccxt_client import exact
from quorum.connectors.venues.ccxt_venue import CcxtVenue, Row
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.venue import Access, Market, OrderReport, Placement

PERMISSIONS = {
    "query-funds",
    "query-open-trades",
    "query-closed-trades",
    "modify-trades",
    "close-trades",
    "create-ws-token",
}
MIN_DEADLINE_MS = 5_000
MAX_DEADLINE_MS = 55_000
"""Bounds of an order's deadline, in ms from now.

They leave a margin within Kraken's 2 to 60 s, because Kraken reports its time only in whole seconds.
"""


class KrakenVenue(CcxtVenue):
    """A spot account: `exchange: kraken`."""

    BURST_S = 36.0  # the lowest tier allows 15 calls at once and one more every 3 s
    HAS_STOPS = HAS_PUSHES = True
    AMENDS_STOPS = ("spot",)
    REFUSALS: ClassVar[Mapping[str, str]] = {
        "cl_ord_id not unique": "duplicate",
        "Post only order": "would_take",
        "rate limit exceeded": "busy",
    }

    def _configure(self) -> None:
        # ccxt's nonce follows the measured skew, so it could be lower after a restart.
        self.exchange.nonce = lambda: time.time_ns() // 1000
        self.exchange.exceptions["broad"] |= {
            "Invalid arguments:deadline": ccxt.InvalidNonce,
            "EGeneral:Invalid arguments": ccxt.BadRequest,
            "EAPI:Invalid signature": ccxt.AuthenticationError,
            "EService:Market in limit_only mode": ccxt.OnMaintenance,
            "Throttled": ccxt.RateLimitExceeded,
            "EService:Deadline elapsed": ccxt.RequestTimeout,
            "EOrder:": ccxt.InvalidOrder,
        }

    def _access(self) -> Access:
        key = self.exchange.privatePostGetApiKeyInfo()["result"]
        granted = set(key["permissions"])
        problems = [f"the key lacks the permission {name}; add it at Kraken" for name in sorted(PERMISSIONS - granted)]
        if int(key.get("queryTo") or 0):
            problems.append("the key has a query end date, which hides later trades; remove it at Kraken")
        return Access(
            can_trade="modify-trades" in granted,
            can_withdraw="withdraw-funds" in granted,
            clock_skew_ms=self._skew_ms,
            problems=tuple(problems),
        )

    def _market(self, instrument: str, listing: Row) -> Market:
        market = super()._market(instrument, listing)
        if listing["info"].get("status") == "reduce_only":  # to ccxt it is inactive
            market = replace(market, status="trading")
        # ccxt counts decimals, and so misses a tick such as 0.05.
        return replace(market, tick_size=exact(listing["info"].get("tick_size") or market.tick_size))

    def _params(self, placement: Placement) -> Row:
        now_ms = self._clock() // NS_PER_MS
        left_ms = min(max(placement.send_by // NS_PER_MS - now_ms, MIN_DEADLINE_MS), MAX_DEADLINE_MS)
        return super()._params(placement) | {
            "clientOrderId": str(UUID(placement.id)),
            "deadline": self.exchange.iso8601(now_ms + (self._skew_ms or 0) + left_ms),
            "oflags": "fciq",  # charge the fee in the quote currency, in which trades state it either way
        }

    def _amend(self, placement: Placement) -> None:
        terms = {"order_qty": f"{placement.quantity:f}", "trigger_price": f"{placement.trigger_price:f}"}
        self.exchange.privatePostAmendOrder({"cl_ord_id": str(UUID(placement.id))} | terms)

    def _find(self, placement: Placement) -> OrderReport | None:
        for fetch in (self.exchange.fetch_open_orders, self.exchange.fetch_closed_orders):
            for row in reversed(fetch(params={"clientOrderId": str(UUID(placement.id))})):
                if (report := self._report(placement.instrument, row)).id == placement.id:
                    return report
        return None

    def _report(self, instrument: str, row: Row) -> OrderReport:
        report = super()._report(instrument, row)
        if (terms := row["info"].get("descr") or {}).get("ordertype") == "stop-loss":
            report = replace(report, trigger_price=exact(terms["price"]))
        id = "" if report.id == str(row["info"].get("userref")) else report.id  # ccxt falls back on it, usually 0
        return replace(report, id=id.replace("-", ""), reason=row["info"].get("reason") or "")

    def _balances(self) -> tuple[dict[str, Decimal], dict[str, Decimal]]:
        """Count `BTC.F` as BTC: Kraken moves coins there by itself to pay rewards, and orders still sell them."""
        parts = super()._balances()
        for part in parts:
            for code in [name.removesuffix(".F") for name in part if name.endswith(".F")]:
                part[code] = part.get(code, 0) + part.pop(f"{code}.F")
        return parts

    def _trades(self, instrument: str, since_ms: int) -> list[Row]:
        """Read the trades of all pairs, newest first. A trade that arrives meanwhile repeats a row and hides none."""
        # Consolidated trades would change their size after they were booked. `start` is exclusive.
        query = {"start": max(0, since_ms // 1000 - 1), "consolidate_taker": "false"}
        rows: list[Row] = []
        while True:
            page = self.exchange.privatePostTradesHistory(query | {"ofs": len(rows)})["result"]
            rows += [self.exchange.parse_trade(trade | {"id": id}) for id, trade in page["trades"].items()]
            if not page["trades"] or len(rows) >= int(page["count"]):
                symbol = self._symbol(instrument)
                # ccxt converts times through a float, which can lose a millisecond.
                rows = [row | {"timestamp": int(exact(row["info"]["time"]) * 1000)} for row in rows]
                return [row for row in rows if row["symbol"] == symbol and row["timestamp"] >= since_ms]
