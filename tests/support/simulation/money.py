"""Moves a hostile scenario into other currencies, whose rates jump, pause and begin late, and adds every cost."""

from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal
from random import Random

from msgspec.structs import replace

from quorum.market.frame import BAR, QUOTE, TRADE
from quorum.schemas.base import NS_PER_S
from quorum.schemas.book.book import Instrument
from quorum.schemas.book.costs import Interest
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import QuoteTicked
from tests.support.simulation.accounts import PAIRS, Violation
from tests.support.simulation.hostile import START, Run, Scenario, Walk, _rows, frame_of, rows_of


def with_currencies(scenario: Scenario) -> Scenario:
    """Return a scenario with instruments that are converted directly, inversely and through a cross."""
    random = Random(f"{scenario.seed}/currencies")
    book = scenario.book
    rows = rows_of(scenario)
    currency = {symbol: random.choice(("EUR", "CHF", "GBP", "")) for symbol in "ABCD"}
    instruments = [replace(each, currency=currency[each.id[0]]) for each in book.instruments]
    interval_ns = book.features.bar_s * NS_PER_S
    bars = (rows[-1].occurred_at - START) // interval_ns
    for name, price in PAIRS.items():
        rows += [*_rows(random, len(instruments), Walk(random, price, 1e-5), bars, interval_ns, 0)][
            random.choice((0, 9)) :
        ]
        instruments.append(Instrument(id=name, tick_size=Decimal("0.00001"), traded=random.random() < 0.3))
    frame = frame_of(rows, tuple(each.id for each in instruments))
    book = replace(
        book, instruments=tuple(instruments), foreign_cash="borrow" if scenario.seed % 3 == 2 else "exchange"
    )
    return scenario._replace(book=book, frame=frame)


def with_costs(scenario: Scenario) -> Scenario:
    """Return a scenario with about half of the costs."""
    random = Random(f"{scenario.seed}/costs")
    book = scenario.book
    costs = {
        "fee_per_share": min(each.tick_size for each in book.instruments if each.tick_size),
        "min_fee": Decimal(random.choice((1, 40))),
        **dict.fromkeys(("buy_tax_bps", "sell_tax_bps", "spread_bps"), random.choice((3.0, 50.0))),
        "borrow_pct": 300.0,
        "swap_long_pct": -20.0,
        "swap_short_pct": 5.0,
        "interest": dict.fromkeys(("USD", *book.conversions), Interest(credit_pct=4.0, debit_pct=30.0)),
    }
    chosen = {name: value for name, value in costs.items() if random.random() < 0.5}
    return scenario._replace(book=replace(book, venue=replace(book.venue, **chosen)))


def with_odd_prices(scenario: Scenario) -> Scenario:
    """Return a scenario whose first instrument dives below zero for a while, and has a coarser tick until March."""
    if scenario.book.strategy.code:  # its stop would follow the price below zero, which ends a replay
        return scenario
    random = Random(f"{scenario.seed}/prices")
    book = scenario.book
    rows = rows_of(scenario)
    own = [n for n, row in enumerate(rows) if row.instrument == 0]
    first = book.instruments[0]
    dive = own[random.randrange(len(own)) :][: random.choice((2, 20, 100))]
    depth = Decimal(repr(rows[dive[0]].values[0])) * random.choice((1, 1, 3))
    assert first.tick_size
    for n in dive:
        values = rows[n].values
        count = {BAR: 4, QUOTE: 2, TRADE: 1}[rows[n].kind]
        ticks = (round((Decimal(repr(price)) - depth) / first.tick_size) or 1 for price in values[:count])
        rows[n] = rows[n]._replace(values=(*(float(each * first.tick_size) for each in ticks), *values[count:]))
    first = replace(first, tick_size=first.tick_size * 2 / 5, tick_size_before={"2024-03-01": first.tick_size})
    book = replace(book, instruments=(first, *book.instruments[1:]))
    return scenario._replace(book=book, frame=frame_of(rows, scenario.frame.instruments))


def wrong_fees(run: Run) -> Iterator[Violation]:
    """Yield the orders whose fills together did not pay what the book's costs say."""
    book = run.scenario.book
    orders = defaultdict(list)
    multiplier = {each.id: each.multiplier for each in book.instruments}
    quotes = {(each.key, each.occurred_at) for each in run.events if isinstance(each, QuoteTicked)}
    for fill in (each for each in run.events if isinstance(each, OrderFilled)):
        orders[fill.key, fill.order].append(fill)
    for (name, _), fills in orders.items():
        fees = book.venue.at(name)
        commission = 0.0
        others = 0.0
        for fill in fills:
            point = float(abs(fill.price) * fill.quantity * multiplier[name]) / 10_000
            crosses = fill.liquidity == "taker" and (name, fill.occurred_at) not in quotes
            commission += point * getattr(fees, f"{fill.liquidity}_bps") + float(fill.quantity * fees.fee_per_share)
            others += point * (getattr(fees, f"{fill.side}_tax_bps") + crosses * fees.spread_bps / 2)
        due = others + max(commission, float(fees.min_fee) or commission)
        paid = sum(fill.fee for fill in fills)
        if abs(due - float(paid)) > 1e-5:
            yield Violation("fees", fills[-1].observed_at, name, f"an order paid {paid} instead of {due}")
