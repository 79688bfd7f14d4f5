"""The cases of the top level, and of the sections instruments, calendars, replay, features and venue."""

from contextlib import suppress

from quorum.books.files import archive_of, cassette_of, period_of
from quorum.connectors.feeds.from_instruments import implied_feeds
from quorum.market.calendar import strategy_calendars
from quorum.reports.measures.assumptions import notes
from quorum.reports.measures.price_watch import known_actions
from quorum.runs.caveat import Caveat, marked
from quorum.schemas.book.book import Book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.control import BookPaused
from tests.support.settings.harness import FOLDER, VOTERS, Case, Settings, logged
from tests.support.settings.occasions import ETH, HOURLY, commanded, on_quotes_over_days, over_days, renamed, traded

FILE = FOLDER / "book.yaml"
KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDtqJ7zOtqQtYqOo0CpvDXNlMhV3HeJDpjrASKGLWdop"
HOSTED = {"models.m": {"kind": "openai", "model_id": "m"}, "analysts.models": ["m"], "consensus.agree": 1}
PERPETUAL = {"instruments.0.kind": "perpetual"}
FUTURE = {"instruments.0.kind": "future"}
EXPIRY = {"instruments.0.expiry": "2024-01-08T00:00:00Z"}
IN_EUROS = {"instruments": [{"id": "SAP@test", "currency": "EUR"}, {"id": "EUR/USD@test", "traded": False}]}
LOAN = {"risk.order_pct": 150}
VOLUME_CAP = {"venue.max_volume_pct": 10}


def feeds(book: Book) -> object:
    """Return the sources of texts that the book would poll live."""
    return {name: feed for name, feed in implied_feeds(book, {}).items() if name != "test"}


def by_own_ids(book: Book) -> object:
    """Return the trades if the market has the book's instruments."""
    return renamed(*(each.id for each in book.instruments))(book)


def ending(book: Book) -> object:
    """Return a backtest's log, or None if it stops with an error."""
    with suppress(QuorumError):
        return logged(book)
    return None


TOP_LEVEL = {
    "name": Case("other"),
    "archive": Case("other", observe=lambda book: archive_of(book, FILE, None), instead_of="archive"),
    "follow": Case(["gdelt"], observe=feeds),
    "currency": Case("EUR", scene=IN_EUROS, observe=by_own_ids),
    "cash": Case(5_000, observe=traded),
    "foreign_cash": Case("borrow", needs=IN_EUROS, observe=by_own_ids),
    "periods_per_year": Case(252, scene={"risk.sizing": "volatility"}, observe=traded),
    "mark_every_min": Case(30),
    "on_unrecorded": Case("fail", needs=VOTERS, observe=ending),
    "operators": Case({"bob": KEY}, observe=commanded(BookPaused)),
    "replay.from": Case("2024-01-02", observe=lambda book: period_of(book, (None, None))),
    "replay.to": Case("2024-01-02", observe=lambda book: period_of(book, (None, None))),
    "replay.cassette": Case("answers", scene=HOSTED, observe=lambda book: cassette_of(book, FILE)),
    "replay.allow": Case(["split"], observe=lambda book: marked(book, [Caveat.of("split", "A price has halved")])),
}

INSTRUMENTS = {
    "id": Case("XRP/USD@test", observe=by_own_ids),
    "name": Case("Bitcoin", scene={"follow": ["gdelt"]}, observe=feeds),
    "aliases": Case(["Satoshi"], scene={"follow": ["gdelt"]}, observe=feeds),
    "member": Case(["2024-01-05/"], scene=HOURLY, observe=over_days),
    "members": Case(
        "joins_late.csv",
        needs={"instruments.0.id": "*/USD@test"},
        scene=HOURLY,
        observe=over_days,
        instead_of="joins_early.csv",
    ),
    "currency": Case("EUR", scene=IN_EUROS, observe=by_own_ids, instead_of=""),
    "traded": Case(value=False, observe=traded),
    "lot_size": Case(1, observe=traded),
    "tick_size": Case(5, observe=traded),
    "tick_size_before": Case({"2025-01-01": 5}, observe=traded),
    "min_notional": Case(1_000_000, observe=traded),
    "multiplier": Case(10, observe=traded),
    "volume": Case("none", scene=VOLUME_CAP, observe=traded),
    "prices": Case("adjusted", observe=lambda book: known_actions(book.instruments[0], [], {})),
    "price_limits_pct": Case([0.5, 1, 1.5, 2], scene=HOURLY, observe=on_quotes_over_days),
    "same_day_sale": Case(value=False, observe=traded),
    "shortable": Case(value=False, observe=traded),
    "calendar": Case("XNYS", scene=HOURLY, observe=over_days),
    "weekends": Case(value=False, scene={"features.bar_s": 86_400}, observe=strategy_calendars),
    "closing": Case(value=True, observe=traded),
    "kind": Case("perpetual", scene=HOURLY, observe=over_days),
    "leverage": Case(5, needs=PERPETUAL, scene=LOAN, observe=traded),
    "margin_mode": Case("isolated", needs=PERPETUAL | {"instruments.0.leverage": 100}, observe=traded),
    "maintenance_margin_pct": Case(50, scene={"risk.order_pct": 300}, observe=traded),
    "expiry": Case("2024-01-08T00:00:00Z", needs=FUTURE, scene=HOURLY, observe=over_days),
    "close_before_expiry_min": Case(4320, needs=FUTURE | EXPIRY, scene=HOURLY, observe=over_days),
    "roll_to": Case(
        ETH,
        needs=FUTURE | EXPIRY | {"instruments.1.kind": "future", "instruments.1.expiry": "2024-03-01T00:00:00Z"},
        scene=HOURLY,
        observe=over_days,
    ),
    "assumed": Case(["lot_size"], observe=lambda book: list(notes(book, {}))),
}

FEATURES = {
    "bar_s": Case(120, observe=traded),
    "ema_fast": Case(3, observe=traded),
    "ema_slow": Case(30, observe=traded),
    "rsi": Case(3, needs=VOTERS),
    "atr": Case(5, needs={"strategy.stop_atr": 2}, observe=traded),
    "volatility_decay": Case(0.5, needs={"risk.sizing": "volatility"}, observe=traded),
}


def hours_cases(place: str, uses: Settings) -> dict[str, Case]:
    """Return the cases of a section of trading hours. `uses` makes the book follow it."""
    usual = HOURLY | uses | {place: {"sessions": ["08:00-20:00"]}}
    earlier = usual | {f"{place}.before": {"2024-01-09": {"sessions": ["08:00-20:00"]}}}
    values = {
        "sessions": ["12:00-16:00"],
        "days": ["mon", "sat"],
        "zone": "Asia/Tokyo",
        "holidays": ["2024-01-02", "2024-01-03"],
        "early_closes": {f"2024-01-{day:02}": "09:00" for day in range(1, 13)},
        "special_days": {f"2024-01-{day:02}": ["00:00-06:00"] for day in range(1, 13)},
        "utc_offsets": {"2024-01-01": 9},
    }
    cases = {name: Case(value, scene=usual, observe=over_days) for name, value in values.items()}
    cases |= {f"before.*.{name}": Case(values[name], scene=earlier, observe=over_days) for name in ("sessions", "days")}
    return under(f"{place.rpartition('.')[0]}.*", cases)


def under(section: str, cases: dict[str, Case]) -> dict[str, Case]:
    """Return cases by their full paths."""
    return {f"{section}.{name}": case for name, case in cases.items()}


def cost_cases(scene: Settings) -> dict[str, Case]:
    """Return the cases of the costs that the section `venue` and each entry of its `fees` have."""
    overnight = HOURLY | scene
    all_perpetual = PERPETUAL | {"instruments.1.kind": "perpetual"}
    return {
        "maker_bps": Case(1, scene={"execution.style": "limit", **scene}, observe=traded),
        "taker_bps": Case(1, scene=scene, observe=traded),
        "fee_per_share": Case(1, scene=scene, observe=traded),
        "fee_per_contract": Case(1, needs=all_perpetual, scene=scene, observe=traded),
        "min_fee": Case(500, scene=scene, observe=traded),
        "buy_tax_bps": Case(5, scene=scene, observe=traded),
        "sell_tax_bps": Case(5, scene=scene, observe=traded),
        "spread_bps": Case(5, scene=scene, observe=traded),
        "borrow_pct": Case(50, scene=overnight, observe=over_days),
        "funding_pct": Case(50, needs=PERPETUAL, scene=overnight, observe=over_days),
        "swap_long_pct": Case(5, scene=overnight, observe=over_days),
        "swap_short_pct": Case(5, scene=overnight, observe=over_days),
    }


VENUE = {
    **cost_cases({}),
    **under("fees.*", cost_cases({"venue.fees.test": {}})),
    "slippage_bps": Case(5, observe=traded),
    "latency_ms": Case(30_000, observe=traded),
    "max_volume_pct": Case(1, observe=traded),
    "stop_overrun_pct": Case(90, scene={"exits.stop_pct": 0.2}, observe=traded),
    "debit_pct": Case(50, scene=HOURLY | LOAN, observe=over_days),
    "interest.*.credit_pct": Case(5, scene=HOURLY | {"venue.interest.USD": {}}, observe=over_days),
    "interest.*.debit_pct": Case(50, scene=HOURLY | LOAN | {"venue.interest.USD": {}}, observe=over_days),
}

CASES = {
    **TOP_LEVEL,
    **under("instruments.*", INSTRUMENTS),
    **hours_cases("calendars.own", {"instruments.0.calendar": "own"}),
    **under("features", FEATURES),
    **under("venue", VENUE),
}
