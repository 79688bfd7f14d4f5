"""Sends the entry of a symbol that is listed on several venues to the cheapest after fees.

The first listing gives the signal, and the book holds the symbol at one venue at a time.
"""

from __future__ import annotations

from quorum.agents.common.money import ZERO, moved_by_bps, multiply, plain
from quorum.agents.common.rejections import WAITING_FOR_BARS, Denial
from quorum.agents.common.sizing import SIDE_OF
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.sizer import last_price, size_entry
from quorum.schemas.events.decisions import Route, TradeProposed

_LASTING = {"the venue is closed": 1, "restricted": 2, "not shortable": 3}
"""If no listing can take an entry, the reason that ends soonest decides when it is proposed again."""


def choose_listing(risk: Risk, event: TradeProposed) -> tuple[int, tuple[Route, ...]] | Denial:
    """Return the cheapest listing that can take an entry, and the comparison. The earlier listing wins a tie."""
    listings, side = risk.listings[risk.index_of[event.instrument]], SIDE_OF[event.target]
    if event.either_side and (used := [k for k in listings if risk.view.largest_quantity(k)]):
        return used[0], ()  # only the same venue can keep the two sides from both filling
    if event.observed_at < risk.view.other_bars_due(listings[0]):
        return Denial(WAITING_FOR_BARS)
    lagging = risk.view.lagging(listings[0])
    denials = {k: Denial("stale price") if k in lagging else _denial(risk, event, k) for k in listings}
    routes = {k: _route(risk, event, k, denial) for k, denial in denials.items()}
    if able := [k for k in listings if denials[k] is None]:
        return min(able, key=lambda k: multiply(routes[k].net_price, side)), tuple(routes.values())
    return min(filter(None, denials.values()), key=lambda denial: _LASTING.get(denial.reason, 0))


def _denial(risk: Risk, event: TradeProposed, k: int) -> Denial | None:
    """Return why a listing cannot take an entry, or None."""
    if risk.book.instruments[k].closing:
        return Denial("the instrument is closing")
    sized = size_entry(risk, event, k, last_price(risk, k), is_trial=True)
    return sized if isinstance(sized, Denial) else None


def _route(risk: Risk, event: TradeProposed, k: int, denial: Denial | None) -> Route:
    name, price = risk.book.instruments[k].id, max(last_price(risk, k), ZERO)
    side, limit = SIDE_OF[event.target], event.limit_price
    rests = side * (float(price) - limit) > 0.0 if limit else risk.book.execution.rests
    fee_bps = risk.view.fee_bps(k, side, rests=rests and not event.trigger_price)
    net, excluded = moved_by_bps(price, side * fee_bps), denial.reason if denial else ""
    return Route(
        instrument=name, price=plain(price), fee_bps=fee_bps, net_price=plain(max(net, ZERO)), excluded=excluded
    )
