"""Says what a run has only assumed: its cash, its costs and its instruments' terms. Also names unused data.

What decides the figures goes into one line, and the details become notes. What is likely to make the result wrong
becomes a caveat.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from quorum.agents.goals.levels import DEFAULT_STOP_ATR
from quorum.display.formats import number
from quorum.reports.measures.curves import Curve
from quorum.reports.measures.trades import RoundTripBuilder
from quorum.runs.caveat import Caveat, Remedy
from quorum.schemas.base import venue_of
from quorum.schemas.book.book import Book, Instrument
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.strategy import DEFAULT_RULE

MAX_NAMED = 3
MAX_GROUPS = 4
MAX_GROUPS_IN_LINE = 2
_DECIDING_TERMS = {"kind", "currency", "multiplier", "lot_size"}
FEW_DAYS = 30
"""Number of daily returns below which annual ratios say little."""
Unused = Mapping[str, Sequence[str]]
"""Instruments by the kind of their data that a run has not read; see `Archive.unused`."""
_OTHER_COSTS = [name for name in Fees.__struct_fields__[2:] if name not in ("borrow_pct", "funding_pct")]
"""`overnight_rates` names those two if they were paid."""
_WHY_UNUSED = {
    "news": "no voter reads them",
    "tweets": "no voter reads them",
    "series": "the strategy reads none",
    "actions": "they apply only to spot",
}


def assumed_line(book: Book, run_notes: Iterable[Caveat] = (), *, has_simulated_fills: bool = True) -> str:
    """Return a sentence that names what Quorum chose in the user's place, or nothing if the user has stated it all.

    Those of a run's notes that belong in it have their words in the value `in_brief`.
    """
    clauses = []
    if not book.is_stated("cash"):
        clauses.append(f"{book.cash:,f} {book.currency} of cash")
    if book.strategy.rule == DEFAULT_RULE and not book.is_stated("strategy.rule"):
        clauses.append(f"the rule {DEFAULT_RULE}")
    if book.risk.sizing == "risk_per_trade" and not book.sets_stop:
        clauses.append(f"a stop of {DEFAULT_STOP_ATR:g} ATRs for entries without one")
    if has_simulated_fills:
        clauses += _default_costs(book)
    clauses += filter(None, (note.values.get("in_brief") for note in run_notes))
    clauses += _assumed_terms(book)
    return f"Assumed: {'; '.join(clauses)}." if clauses else ""


def is_cost_stated(book: Book, instrument: Instrument, name: str) -> bool:
    """Return whether the user has stated a cost, such as `taker_bps`, for an instrument, its venue or the book."""
    places = (place for place in (instrument.id, venue_of(instrument.id)) if place in book.venue.fees)
    return book.is_stated(f"venue.{name}") or any(book.is_stated(f"venue.fees.{place}.{name}") for place in places)


def _default_costs(book: Book) -> Iterator[str]:
    traded = [each for each in book.instruments if each.traded]

    # A stated fee per share or contract turns the default fee off.
    unpriced = [x for x in traded if book.venue.at(x.id).taker_bps and not is_cost_stated(book, x, "taker_bps")]
    if unpriced:
        whose = f" for {_symbols(unpriced)}" * (len(unpriced) < len(traded))
        yield f"a fee of {book.venue.at(unpriced[0].id).taker_bps:g} bps{whose}"
    if book.venue.slippage_bps and not book.is_stated("venue.slippage_bps"):
        yield f"slippage of {book.venue.slippage_bps:g} bps"


def _assumed_terms(book: Book) -> Iterator[str]:
    """Yield the guessed terms that decide what a position is worth and how it is rounded."""
    alike: dict[str, list[Instrument]] = {}
    for each in book.instruments:
        deciding = {"kind", "lot_size"} if each.multiplier == 1 and each.kind == "spot" else _DECIDING_TERMS
        guessed = deciding.intersection(each.assumed) if each.traded else ()
        if guessed:
            words = ", ".join(text for name, text in _in_words(each, book).items() if name in guessed)
            alike.setdefault(words, []).append(each)
    if len(alike) > MAX_GROUPS_IN_LINE:
        yield f"the terms of {sum(map(len, alike.values())):,} instruments"
    else:
        yield from (f"{words} for {_symbols(instruments)}" for words, instruments in alike.items())


def _symbols(instruments: Sequence[Instrument]) -> str:
    return _named([each.id.removesuffix(f"@{venue_of(each.id)}") for each in instruments])


def notes(book: Book, unused: Unused) -> Iterator[Caveat]:
    """Yield a note on the instrument settings that a run only assumed, and one on each kind of unused data."""
    alike: dict[str, list[str]] = {}
    for each in book.instruments:
        if each.traded and (words := [text for name, text in _in_words(each, book).items() if name in each.assumed]):
            alike.setdefault(", ".join(words), []).append(each.id)
    if groups := [f"for {_named(ids)}: {words}" for words, ids in alike.items()]:
        more = "; book.json lists more" * (len(groups) > MAX_GROUPS)
        remedy = Remedy(
            "Correct that with `quorum import FILE --define FACT=VALUE`",
            for_frames='Correct that with `instruments=[{"id": ..., "lot_size": ...}]` and the like',
        )
        yield Caveat.of("assumed", "Assumed {settings}" + more, remedy, settings="; ".join(groups[:MAX_GROUPS]))
    for kind, reason in _WHY_UNUSED.items():
        if kind in unused:
            finding = "The imported {kind} of {instruments} were not used, because " + reason
            yield Caveat.of("unused", finding, kind=kind, instruments=_named(unused[kind]))


def caveats(book: Book, unused: Unused) -> Iterator[Caveat]:
    """Yield warnings on imported funding rates that a run did not pay, and on instruments of unknown currency."""
    if "funding" in unused:
        yield Caveat.of(
            "no_funding",
            "{instruments}: the imported funding rates were not paid",
            Remedy("set {setting}", "instruments.kind", "perpetual"),
            instruments=_named(unused["funding"]),
        )
    if "funding without prices" in unused:
        yield Caveat.of(
            "no_funding",
            "The funding rates of {instruments} were not paid, because no prices have that name",
            "import them with the traded one's as --instrument",
            instruments=_named(unused["funding without prices"]),
        )
    traded = [each for each in book.instruments if each.traded]
    unknown = [each.id for each in traded if "currency" in each.assumed and not each.quoted_in]
    if unknown and any(each.quoted_in not in ("", "USD") for each in book.instruments):
        yield Caveat.of(
            "unknown_currency",
            "{instruments}: the currency is unknown, so the prices counted as {currency}",
            Remedy(
                "state it with `quorum import FILE --define currency=CODE`",
                "instruments.currency",
                for_frames="set {setting}",
            ),
            instruments=_named(unknown),
            currency=book.currency,
        )


def of_figures(book: Book, trading: RoundTripBuilder, curve: Curve, *, has_simulated_fills: bool) -> Iterator[str]:
    """Yield what the simulated exchange charged, what the stops cost, and what the figures leave out."""
    if has_simulated_fills:
        yield _of_simulation(book, trading)
    if kinds := trading.stop_fills:
        cost = float(trading.stop_cost)
        slippage = float(trading.stop_slippage)
        fills = "1 stop fill" if kinds.total() == 1 else f"{kinds.total():,} stop fills"
        if kinds.keys() != {"stop"}:
            fills += f" ({', '.join(f'{kind}: {count:,}' for kind, count in kinds.most_common())})"
        yield (
            f"{fills} cost {number(cost)} {book.currency} against the trigger: {number(slippage)} slippage, and"
            f" {number(cost - slippage)} because the price ran past it"
            f"{' (see venue.stop_overrun_pct)' * has_simulated_fills}."
        )
    if (days := len(curve.daily)) < FEW_DAYS and not curve.is_stopped:
        yield f"With {'one daily return' if days == 1 else f'{days} daily returns'}, annual figures say little."


def _of_simulation(book: Book, trading: RoundTripBuilder) -> str:
    venue = book.venue
    terms = [f"{venue.taker_bps:g} bps taker fee"]
    if trading.maker_fills:
        terms.append(f"{venue.maker_bps:g} bps maker fee")
    terms.append(f"{venue.latency_ms} ms latency each way")
    terms.append("any volume" if venue.max_volume_pct is None else f"up to {venue.max_volume_pct:g} % of volume")

    text = f"Simulated fills: {', '.join(terms)}."
    if others := [f"{name} {value:g}" for name in _OTHER_COSTS if (value := getattr(venue, name))]:
        text += f" Other costs: {', '.join(others)}."
    return text + " venue.fees sets other costs for some instruments." * bool(venue.fees)


def _in_words(instrument: Instrument, book: Book) -> dict[str, str]:
    unit = "hundredths of " * (instrument.kind == "spot" and 100 * instrument.multiplier == 1)
    return {
        "kind": instrument.kind,
        "calendar": f"calendar {instrument.calendar}" if instrument.calendar else "no calendar",
        "currency": f"prices in {unit}{instrument.currency or book.currency}",
        "multiplier": f"multiplier {instrument.multiplier:f}",
        "lot_size": f"lots of {instrument.lot_size:f}",
        "tick_size": f"ticks of {instrument.tick_size:f}" if instrument.tick_size else "no tick",
        "volume": "no volume" if instrument.volume == "none" else f"volume in {instrument.volume}",
        "price_limits_pct": "daily price limits",
        "same_day_sale": "no sale on the day of purchase",
    }


def _named(ids: Sequence[str]) -> str:
    return ", ".join(ids[:MAX_NAMED]) + f" and {len(ids) - MAX_NAMED:,} more" * (len(ids) > MAX_NAMED)
