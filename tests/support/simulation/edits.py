"""Random edits of a running book's settings: sensible, harmful and forbidden ones."""

from collections.abc import Callable, Sequence
from decimal import Decimal
from random import Random
from typing import Any

import msgspec

from quorum.schemas.book.book import Book, Instrument, settings_of
from quorum.schemas.errors import BookError
from tests.support.settings.idle import keeping_idle
from tests.support.simulation.hostile import MODELS, random_exits
from tests.support.simulation.own_files import RISK_FILES, RULES

SPARE = Instrument(id="SPARE/USD@x", tick_size=Decimal("0.01"))
"""Instrument without market data, which may be added to a book and removed."""
Settings = dict[str, Any]
Edit = Callable[[Random, Settings, Sequence[Instrument]], object]
"""Edits settings in place, in the form of the book's file. The instruments are those that may be added."""
ONE_OF: dict[str, tuple[Any, ...]] = {
    "risk.order_pct": (1.0, 10.0, 50.0),
    "risk.max_position_pct": (5.0, 25.0, 300.0),
    "risk.max_exposure_pct": (25.0, 100.0, 400.0),
    "risk.max_order_notional": (None, 2_000.0),
    "risk.max_orders_per_day": (None, None, 1, 20),
    "risk.confirm_above_notional": (None, None, 1_000.0),
    "risk.code": (None, msgspec.to_builtins(RISK_FILES[0])),
    "risk.hours": ({}, {"x": {"sessions": ["01:00-03:00"]}}),
    "risk.manual_trades": (True, False),
    "breakers.max_rolling_loss_pct": (None, 1.0),
    "breakers.max_move_pct": (None, 3.0),
    "breakers.max_drawdown_pct": (None, None, 5.0, 20.0),
    "breakers.max_daily_loss_pct": (None, 0.5, 2.0),
    "breakers.max_losing_streak": (None, 2),
    "breakers.flash_move_pct": (None, 1.0, 5.0),
    "breakers.max_failed_votes": (None, 1),
    "breakers.cooldown_min": (1, 60),
    "strategy.rule": ("ema_cross", "none"),
    "strategy.bias_ttl_min": (1, 15, 60),
    "strategy.override_confidence": (0.3, 0.9),
    "strategy.hold_exits": (True, False),
    "strategy.stop_atr": (None, 0.5, 2.0),
    "strategy.take_profit_atr": (None, 0.5, 5.0),
    "features.bar_s": (60, 300),
    "features.ema_fast": (1, 2, 3),
    "features.ema_slow": (4, 8),
    "features.atr": (2, 5),
    "text.source_weights": ({}, {"wire": 2.0}, {"ann": 0.0}),
    "text.half_life_min": (None, 10.0),
    "text.similar_pct": (0, 75),
    "text.meaning_pct": (0, 60),
    "text.sources": ((), ("wire", "ann")),
    "text.window_min": (5, 60),
    "analysts.every_min": (1, 5, 15),
    "consensus.weights": ("equal", "accuracy"),
    "consensus.calibrate": (True, False),
    "execution.style": ("market", "limit", "post_only"),
    "rag": (None, {"min_similar_trades": 2}),
    "rollout": ({},),
    "mark_every_min": (1, 7, 60),
    "currency": ("USD", "USDT"),
    "venue.latency_ms": (0, 100, 5_000, 60_000),
    "venue.taker_bps": (0.0, 10.0, 50.0),
    "venue.slippage_bps": (0.0, 50.0),
    "venue.max_volume_pct": (1.0, 10.0, None),
}
"""Possible values by the path of the setting."""
FACTORS = (Decimal("0.01"), Decimal("0.1"), Decimal("0.3"), Decimal(3), Decimal(10))


def _set(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    path = random.choice(tuple(ONE_OF))
    *section, name = path.split(".")
    (book[section[0]] if section else book)[name] = random.choice(ONE_OF[path])


def _rule(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    book["strategy"]["rule"] = random.choice(("ema_cross", "ema_cross", *RULES[:3]))


def _exits(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    book["exits"] = msgspec.to_builtins(random_exits(random)) if random.random() < 0.8 else {}
    book["strategy"]["stop_atr"] = book["strategy"]["stop_atr"] or 2.0


def _vote(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    models = random.sample(MODELS, random.randrange(len(MODELS) + 1))
    screen = random.choice(("", "", *MODELS)) if models else ""
    book["analysts"] |= {"models": models, "screen": screen}
    book["consensus"]["agree"] = random.randint(1, max(len(models), 1))
    book["strategy"]["mode"] = random.choice(("consensus", "override", "advisory")) if models else "advisory"


def _pay(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    cash = Decimal(book["cash"]) * random.choice((*FACTORS, Decimal("0.9"), Decimal("1.1")))
    book["cash"] = str(min(max(cash, Decimal(1_000)), Decimal(10_000_000)))


def _step(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    instrument = random.choice(book["instruments"])
    name = random.choice(("lot_size", "tick_size", "multiplier"))
    value = Decimal(instrument[name]) * random.choice(FACTORS)
    if name != "multiplier" or 1 <= value <= 50:
        instrument[name] = str(value)


def _mark(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    instrument = random.choice(book["instruments"])
    name = random.choice(("closing", "closing", "shortable"))
    instrument[name] = not instrument[name]


def _reorder(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    random.shuffle(book["instruments"])


def _add(random: Random, book: Settings, known: Sequence[Instrument]) -> None:
    there = {instrument["id"] for instrument in book["instruments"]}
    others = [instrument for instrument in known if instrument.id not in there]
    if others:
        place = random.randrange(len(there) + 1)
        book["instruments"].insert(place, msgspec.to_builtins(random.choice(others)))


def _remove(random: Random, book: Settings, _: Sequence[Instrument]) -> None:
    if len(book["instruments"]) > 1:
        book["instruments"].pop(random.randrange(len(book["instruments"])))


def _nothing(*_: object) -> None:
    pass


EDITS: tuple[Edit, ...] = (*[_set] * 8, *[_vote, _pay, _step, _add, _rule, _exits] * 2, _mark, _reorder, _remove)
"""Edits, repeated according to their frequency."""


def edited(random: Random, book: Book, known: Sequence[Instrument]) -> Book:
    """Return the book after zero to five random edits."""
    while True:
        settings = msgspec.json.decode(settings_of(book))
        for edit in random.choices(EDITS, k=random.choice((1, 1, 1, 2, 5))) if random.random() < 0.97 else [_nothing]:
            edit(random, settings, known)
        try:
            return keeping_idle(settings)
        except BookError:
            continue  # not a valid book; draw again
