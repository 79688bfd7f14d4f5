"""Sends the entry of a symbol that is listed on several venues to the cheapest after fees.

The first listing gives the signal, and the book holds the symbol at one venue at a time.
"""

from __future__ import annotations

from quorum.agents.common.frame import BAR
from quorum.agents.common.money import ZERO, moved_by_bps, multiply, plain
from quorum.agents.common.records import SEEN_AT, SEEN_KIND
from quorum.agents.common.rejections import BAR_WAIT_NS, WAITING_FOR_BARS, Denial
from quorum.agents.common.sizing import SIDE_OF
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.sizer import last_price, size_entry
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.decisions import Route, TradeProposed

MAX_LAG_NS = 5 * NS_PER_S
"""Maximum age of a price against the newest that it is compared with. In a trend, an old price looks cheap."""
_LASTING = {"the venue is closed": 1, "restricted": 2, "not shortable": 3}
"""If no listing can take an entry, the reason that ends soonest decides when it is proposed again."""


def choose_listing(risk: Risk, event: TradeProposed) -> tuple[int, tuple[Route, ...]] | Denial:
    """Return the cheapest listing that can take an entry, and the comparison. The earlier listing wins a tie."""
    listings, side = risk.listings[risk.index_of[event.instrument]], SIDE_OF[event.target]
    if event.either_side and (used := [k for k in listings if risk.view.largest_quantity(k)]):
        return used[0], ()  # only the same venue can keep the two sides from both filling
    newest, seen = max(map(risk.view.priced_at, listings)), risk.view.market.seen[listings[0]]
    lagging = [k for k in listings if newest - risk.view.priced_at(k) > MAX_LAG_NS]
    if lagging and seen[SEEN_KIND] == BAR and event.observed_at < seen[SEEN_AT] + BAR_WAIT_NS:
        return Denial(WAITING_FOR_BARS)
    denials = {k: Denial("stale price") if k in lagging else _denial(risk, event, k) for k in listings}
    routes = {k: _route(risk, k, side, denial) for k, denial in denials.items()}
    if able := [k for k in listings if denials[k] is None]:
        return min(able, key=lambda k: multiply(routes[k].net_price, side)), tuple(routes.values())
    return min(filter(None, denials.values()), key=lambda denial: _LASTING.get(denial.reason, 0))


def _denial(risk: Risk, event: TradeProposed, k: int) -> Denial | None:
    """Return why a listing cannot take an entry, or None."""
    if risk.book.instruments[k].closing:
        return Denial("the instrument is closing")
    sized = size_entry(risk, event, k, last_price(risk, k), is_trial=True)
    return sized if isinstance(sized, Denial) else None


def _route(risk: Risk, k: int, side: int, denial: Denial | None) -> Route:
    name, price = risk.book.instruments[k].id, max(last_price(risk, k), ZERO)
    fee_bps = risk.view.fee_bps(k, side, rests=risk.book.execution.rests)
    net, excluded = moved_by_bps(price, side * fee_bps), denial.reason if denial else ""
    return Route(
        instrument=name, price=plain(price), fee_bps=fee_bps, net_price=plain(max(net, ZERO)), excluded=excluded
    )
