"""What the settings of instruments, features, strategy, exits, risk, breakers, execution and venue need.

A setting that acts only live, or only on some data, has no row: one book is both backtested and traded. Nor is a
value idle that only turns something off, such as a fee of 0, because the book does what it says.
"""

from quorum.schemas.base import venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.costs import Fees
from quorum.schemas.book.exits import EXITS
from quorum.schemas.book.needs.need import Need
from quorum.schemas.book.risk import SIZING_NUMBERS
from quorum.schemas.zones import DAY_S

_OR_REMOVE = "or remove this setting"
_PORTFOLIO = "because the weights of a @portfolio alone decide what is held and how much; remove this setting"
_VOTERS = "analysts.models"
_ALL_EXITS = " ".join(f"exits.{setting}" for setting in EXITS)
_ALL_BREAKERS = " ".join(f"breakers.{row.setting}" for row in BREAKERS.values())
_SIZING = " ".join(f"risk.{setting}" for setting in (*SIZING_NUMBERS, "sizing"))
_READERS = f"{_VOTERS} rag lessons"
"""The switches of what reads all built-in indicators: questions, and the memory of trades."""
_AVERAGE_READERS = f"strategy.rule strategy.with features.bar_s {_READERS}"
_UNREAD_AVERAGE = "without voters or the default rule; set the periods of your rule in strategy.with alone"


def _reads_indicators(book: Book) -> bool:
    return bool(book.asked) or book.rag is not None or book.lessons.is_on


def _reads_average(book: Book, feature: str) -> bool:
    return feature in book.strategy.features_read.values() or _reads_indicators(book)


def _reads_atr(book: Book) -> bool:
    has_levels = book.strategy.stop_atr or book.strategy.take_profit_atr
    return bool(has_levels) or book.risk.sizing == "risk_per_trade" or _moves_stops(book) or _reads_indicators(book)


def _states_sizes(book: Book) -> bool:
    """Return whether the strategy can ask for a part of a full position."""
    return book.strategy.rule == "external" or (book.strategy.code is not None and not book.has_portfolio)


def _moves_stops(book: Book) -> bool:
    """Return whether a stop or an exit may follow the price. A rule's file would have to name `trail_pct`."""
    code = book.strategy.code
    may_trail = "trail" in code.source if code else book.strategy.rule == "external"
    return may_trail or bool(book.exits.in_use.keys() - {"max_hold_min"})


def _votes_scale_entries(book: Book) -> bool:
    return bool(book.asked) and not book.has_portfolio and book.risk.order_quantity is None


def _asks_person(book: Book) -> bool:
    risk = book.risk
    breakers = book.breakers
    has_asking_breaker = breakers.uses(name for name in BREAKERS if breakers.response(name) == "ask")
    return bool(risk.confirm_above_notional or risk.manual_trades) or has_asking_breaker


def _cools_down(book: Book) -> bool:
    """Return whether a breaker resets after a cooldown. One that closes positions also waits so for them to close."""
    breakers = book.breakers
    return breakers.uses(
        name for name in BREAKERS if breakers.reset(name) == "cooldown" or breakers.response(name) == "close"
    )


def _sizing_need(number: str, method: str) -> Need:
    advice = f"without `risk.sizing: {method}`; set that, {_OR_REMOVE}"
    return Need(f"risk.{number}", advice, lambda _, risk: risk.sizing == method, "risk.sizing", is_safeguard=True)


def _breaker_need(name: str, limit: str) -> Need:
    settings = f"breakers.responses.{name} breakers.resets.{name}"
    advice = f"while that breaker is off; set {limit}, {_OR_REMOVE}"
    return Need(settings, advice, lambda book, _: book.breakers.uses([name]), f"breakers.{limit}", is_safeguard=True)


def _cost_need(cost: str, *kinds: str) -> Need:
    """Return the need of a cost that only some kinds of instruments pay."""

    def is_paid(book: Book, fees: Fees) -> bool:
        is_inherited = fees is not book.venue and getattr(fees, cost) == getattr(book.venue, cost)
        venues = {name.rpartition("@")[2] for name, entry in book.venue.fees.items() if entry is fees}
        covered = (each for each in book.instruments if fees is book.venue or venue_of(each.id) in venues)
        return not getattr(fees, cost) or is_inherited or any(each.kind in kinds for each in covered)

    advice = f"without an instrument of kind {' or '.join(kinds)}; set its `kind`, {_OR_REMOVE}"
    return Need(f"venue.{cost} venue.fees.*.{cost}", advice, is_paid, "instruments")


TRADING_NEEDS = (
    # Instruments and currencies
    Need(
        "instruments.*.leverage instruments.*.margin_mode",
        f"on spot; set `kind: perpetual` or `kind: future`, {_OR_REMOVE}",
        lambda _, instrument: instrument.kind != "spot",
        "instruments.*.kind",
    ),
    Need(
        "instruments.*.expiry instruments.*.roll_to",
        f"except on a future; set `kind: future`, {_OR_REMOVE}",
        lambda _, instrument: instrument.kind == "future",
        "instruments.*.kind",
        is_safeguard=True,
    ),
    Need(
        "instruments.*.close_before_expiry_min",
        f"without an `expiry`; set that, {_OR_REMOVE}",
        lambda _, instrument: instrument.expiry,
        "instruments.*.expiry",
        is_safeguard=True,
    ),
    Need(
        "foreign_cash",
        "without an instrument in another currency; remove this setting",
        lambda book, _: book.conversions,
        "instruments currency",
    ),
    # Portfolios
    Need(
        f"{_ALL_EXITS} exits.stop_pct exits.take_profit_pct strategy.stop_atr strategy.take_profit_atr"
        f" {_SIZING} risk.order_quantity risk.min_reward_to_risk",
        _PORTFOLIO,
        lambda book, _: not book.has_portfolio,
        "strategy.rule",
        is_safeguard=True,
    ),
    Need(
        "strategy.hold_exits execution.route instruments.*.roll_to",
        _PORTFOLIO,
        lambda book, _: not book.has_portfolio,
        "strategy.rule",
    ),
    Need(
        "strategy.mode",
        _PORTFOLIO,
        lambda book, strategy: not (book.has_portfolio and strategy.mode == "override"),
        "strategy.rule",
    ),
    # Sizes
    Need(
        "risk.order_pct",
        "on the weights of a @portfolio; scale them in its file, and remove this setting",
        lambda book, _: not book.has_portfolio or book.risk.manual_trades,
        "strategy.rule",
        is_safeguard=True,
    ),
    Need(
        _SIZING,  # `order_pct` still decides whether the book may borrow
        "while risk.order_quantity fixes the size; remove one of them",
        lambda _, risk: risk.order_quantity is None,
        "risk.order_quantity",
        is_safeguard=True,
    ),
    Need(
        "risk.may_rise_to.order_pct",
        f"without risk.order_pct; set that, {_OR_REMOVE}",
        lambda book, _: book.risk.order_pct,
        "risk.order_pct",
    ),
    *(_sizing_need(number, method) for number, method in SIZING_NUMBERS.items()),
    # Votes
    Need(
        "risk.confidence_threshold",
        "without voters, on the weights of a @portfolio, or on a fixed risk.order_quantity; remove this setting",
        lambda book, risk: _votes_scale_entries(book) or not risk.confidence_threshold,
        f"strategy.rule risk.order_quantity {_VOTERS}",
    ),
    Need(
        "strategy.bias_ttl_min on_unrecorded"
        " breakers.max_failed_votes breakers.max_failed_verdicts_pct breakers.max_disagreement_pct",
        f"without voters; name some in analysts.models, {_OR_REMOVE}",
        lambda book, _: book.asked,
        _VOTERS,
    ),
    Need(
        "rag.show_to_models",
        f"without voters; name some in analysts.models, {_OR_REMOVE}",
        lambda book, _: book.asked,
        _VOTERS,
    ),
    Need(
        "strategy.override_confidence",
        f"unless `strategy.mode: override` lets a vote overrule a rule; set that, {_OR_REMOVE}",
        lambda _, strategy: strategy.mode == "override" and strategy.rule != "none",
        "strategy.mode strategy.rule",
    ),
    Need(
        "strategy.hold_exits",
        f"unless voters may close a position; name some, with `strategy.mode: consensus`, {_OR_REMOVE}",
        lambda _, strategy: strategy.mode != "advisory",
        f"strategy.mode {_VOTERS}",
    ),
    # The rule and its indicators
    Need(
        "strategy.with",
        "on this rule, which has no such parameters; `quorum strategy list` shows those of each rule",
        lambda _, strategy: strategy.may_have_parameters,
        "strategy.rule",
    ),
    Need("features.ema_fast", _UNREAD_AVERAGE, lambda book, _: _reads_average(book, "ema_fast"), _AVERAGE_READERS),
    Need("features.ema_slow", _UNREAD_AVERAGE, lambda book, _: _reads_average(book, "ema_slow"), _AVERAGE_READERS),
    Need(
        "features.rsi",
        "without voters; set the periods of your own rule in strategy.with",
        lambda book, _: _reads_indicators(book),
        _READERS,
    ),
    Need(
        "features.atr",
        "without voters or a setting in ATRs; set the periods of your own rule in strategy.with",
        lambda book, _: _reads_atr(book),
        f"strategy.rule strategy.stop_atr strategy.take_profit_atr risk.sizing {_ALL_EXITS} {_READERS}",
    ),
    Need(
        "features.volatility_decay",
        f"without voters or `risk.sizing: volatility`; set that, {_OR_REMOVE}",
        lambda book, _: book.risk.sizing == "volatility" or _reads_indicators(book),
        f"risk.sizing {_READERS}",
    ),
    # Exits
    Need(
        "exits.trail_after_atr",
        "without a trailing stop; set trail_atr or trail_pct",
        lambda _, exits: exits.trail_atr or exits.trail_pct,
        "exits.trail_atr exits.trail_pct",
        is_safeguard=True,
    ),
    Need(
        "exits.follow exits.min_step_atr",
        f"without a stop that moves; set trail_atr, trail_pct or break_even_atr, {_OR_REMOVE}",
        lambda book, _: _moves_stops(book),
        f"strategy.rule {_ALL_EXITS}",
    ),
    Need(
        "exits.min_resize_pct",
        "unless a rule of your own asks for parts of a full position; remove this setting",
        lambda book, _: _states_sizes(book),
        "strategy.rule",
    ),
    Need(
        "strategy.flat_before_close_min",
        f"without an instrument that has a `calendar`, and bars of a day or less; set those, {_OR_REMOVE}",
        lambda book, _: book.calendars and book.features.bar_s <= DAY_S,
        "instruments features.bar_s",
        is_safeguard=True,
    ),
    # Orders
    Need(
        "execution.route",
        f"while no symbol is listed on two venues; list one as SYMBOL@a and SYMBOL@b, {_OR_REMOVE}",
        lambda book, _: any(len(listings) > 1 for listings in book.listings),
        "instruments",
    ),
    Need(
        "execution.offset_bps execution.lifetime_s",
        f"on market orders; set execution.style to `limit` or `post_only`, {_OR_REMOVE}",
        lambda _, execution: execution.entries_rest,
        "execution.style",
    ),
    Need(
        "strategy.limit_expiry_s",
        "without a rule of your own or risk.manual_trades; for the orders of execution.style, set execution.lifetime_s",
        lambda book, strategy: (strategy.code and not book.has_portfolio) or book.risk.manual_trades,
        "strategy.rule risk.manual_trades",
    ),
    # Risk limits, confirmations, circuit breakers
    Need(
        "risk.max_initial_margin_pct risk.max_maintenance_margin_pct risk.min_liquidation_distance_pct",
        "without a perpetual or a future; limit spot positions with risk.max_exposure_pct or risk.min_cash_pct",
        lambda book, _: book.has_derivatives,
        "instruments",
        is_safeguard=True,
    ),
    Need(
        "risk.confirm_within_s",
        f"unless a person confirms trades; set risk.confirm_above_notional, {_OR_REMOVE}",
        lambda book, risk: _asks_person(book) or risk.confirm_real_entries,
        f"risk.confirm_above_notional risk.confirm_real_entries risk.manual_trades breakers.responses {_ALL_BREAKERS}",
    ),
    Need(
        "breakers.cooldown_min",
        "without a breaker that resets after a cooldown; choose one in breakers.resets, as in `{drawdown: cooldown}`",
        lambda book, _: _cools_down(book),
        f"breakers.resets breakers.responses {_ALL_BREAKERS}",
    ),
    Need(
        "breakers.move_window_min",
        f"without breakers.max_move_pct; set that, {_OR_REMOVE}",
        lambda _, breakers: breakers.max_move_pct,
        "breakers.max_move_pct",
    ),
    Need(
        "breakers.rate_window",
        f"without a breaker on a rate, such as max_rejected_orders_pct; set one, {_OR_REMOVE}",
        lambda _, breakers: breakers.uses(("rejected_orders", "failed_verdicts", "disagreement")),
        _ALL_BREAKERS,
    ),
    *(_breaker_need(name, row.setting) for name, row in BREAKERS.items()),
    # Costs of trading and holding
    _cost_need("fee_per_share", "spot"),
    _cost_need("borrow_pct", "spot"),
    _cost_need("fee_per_contract", "future", "perpetual"),
    _cost_need("funding_pct", "perpetual"),
)
