"""A rule trades two futures with the same hourly prices. The first is rolled into the second at hour 20."""

from pathlib import Path
from typing import Any

import pytest

from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import OrderFilled
from tests.support.cli.markets import import_bars, import_text, summary_of, write_book
from tests.support.replay.chains import HOURS, RULE
from tests.support.replay.currencies import logged
from tests.support.strategies.models import SOURCE

OLD = "A/USD@x"
NEW = "B/USD@x"
FUTURE = {"kind": "future", "leverage": 2, "lot_size": 1, "close_before_expiry_min": 600}
CHAIN = [
    FUTURE | {"id": OLD, "expiry": HOURS[30], "roll_to": NEW},
    FUTURE | {"id": NEW, "expiry": "2025-01-01T00:00:00Z"},
]


def bought(folder: Path, source: str, later: float, hour: int = 17, **changes: Any) -> list[tuple[str, int]]:
    """Return the purchases at a price that goes from 100 to `later` in that hour."""
    for name in OLD, NEW:
        import_bars(folder, name, HOURS, [101.0, 100.0] * 8 + [100.0] * (hour - 16) + [later] * (30 - hour))
    settings = {"features": {"bar_s": 3600}, "risk": {"order_pct": 10}, **changes}
    book = write_book(folder, [], instruments=CHAIN, **settings)
    (folder / "rule.py").write_text(source)
    summary_of(book)
    return [(each.key, int(each.quantity)) for each in logged(folder, "journal", OrderFilled) if each.side == "buy"]


@pytest.mark.parametrize(
    ("wants", "reenters", "later", "rolled"),
    [
        ("Want(LONG, stop_pct=5) if hour == 3 else last", True, 99, True),
        ("Want(LONG, stop_pct=5) if hour == 3 else last", True, 90, False),
        ("Want(LONG, stop_pct=5) if hour >= 3 else last", False, 90, False),
        ("LONG if hour == 3 else 0 if held.bars > 5 else last", True, 100, False),
        ("LONG if hour == 3 else Want(LONG, stop=90) if held.side else last", True, 100, True),
        ("Want(LONG, limit=100.5) if hour == 2 else last", True, 120, True),
    ],
    ids=["held", "stopped", "locked", "left", "stop set later", "entered at a limit"],
)
def test_only_a_roll_or_a_new_signal_enters_the_next_contract(
    *, tmp_path: Path, wants: str, reenters: bool, later: float, rolled: bool
) -> None:
    found = bought(tmp_path, RULE.format(wants=wants, reenters=reenters), later)
    assert [name for name, _ in found] == [OLD, NEW][: 1 + rolled]


PRICES = [101.0, 100.0] * 8 + [
    102.0,
    104.0,
    106.0,
    105.0,
    105.0,
    105.0,
    105.0,
    108.0,
    103.0,
    99.0,
    96.0,
    92.0,
    92.0,
    92.0,
]
BREAKOUT = "[Want(-1, trigger=50), Want(1, trigger=100.5)] if hour == 3 else "


def trades(folder: Path, wants: str, contracts: list[dict[str, Any]], changes: dict[str, Any]) -> list[tuple[Any, ...]]:
    """Return the fills before and after the hours of the roll. The second contract costs 20 more, which is deducted."""
    folder.mkdir()
    spreads = {OLD: 0, NEW: 20}
    for name, spread in spreads.items():
        import_bars(folder, name, HOURS, [price + spread for price in PRICES])
    settings = {"features": {"bar_s": 3600}, "risk": {"order_quantity": 12}}
    book = write_book(folder, [], instruments=contracts, **(settings | changes))
    (folder / "rule.py").write_text(RULE.format(wants=wants, reenters=True))
    summary_of(book)
    fills = [(each.observed_at // (60 * NS_PER_MIN) % 24, each) for each in logged(folder, "journal", OrderFilled)]
    return [(hour, x.side, x.quantity, round(x.price - spreads[x.key])) for hour, x in fills if hour not in (21, 22)]


@pytest.mark.parametrize(
    ("wants", "changes"),
    [
        ("Want(1, stop=97) if hour == 3 else last", {}),
        ("Want(-1, take_profit_pct=4) if hour == 3 else last", {}),
        ("Want(1, limit=102, bars=2, stop=94) if hour == 3 else last", {}),
        ("Want(1, limit=97, bars=12) if hour == 17 else last", {}),
        ("Want(1, minutes=1320) if hour == 3 else last", {}),
        ("[Want(0.5), Want(1, limit=97)] if hour == 3 else last", {}),
        ("LONG if hour == 3 else Want(0, limit=107) if hour == 9 else last", {}),
        ("LONG if hour == 3 else Want(-1, trigger=98) if hour == 9 else last", {}),
        (BREAKOUT + "0 if hour in (9, 25) and last > 0 else last", {}),
        ("LONG if hour == 3 else -1 if hour == 9 and held.side else 0 if hour == 25 else last", {}),
        ("LONG if hour == 3 else 0.5 if held.bars == 5 else 0 if held.bars == 22 else last", {}),
        ("LONG if hour == 3 else Want(1, stop=held.entry - 3) if held.side else last", {}),
        ("LONG if hour == 3 else 0 if bar.close < held.peak - 4 else last", {}),
        ("Want(1, stop=50) if hour == 3 else last", {"exits": {"max_hold_min": 1320}}),
        ("Want(1, stop=50) if hour == 3 else last", {"exits": {"trail_atr": 7}, "features": {"bar_s": 3600, "atr": 2}}),
        (
            "Want(1, stop=97, take_profit=107) if hour == 3 else last",
            {"risk": {"min_reward_to_risk": 2, "order_quantity": 12}},
        ),
    ],
)
def test_a_chain_trades_like_one_contract(tmp_path: Path, wants: str, changes: dict[str, Any]) -> None:
    alone = trades(tmp_path / "alone", wants, [CHAIN[1] | {"id": OLD}], changes)
    assert alone
    assert trades(tmp_path / "chain", wants, CHAIN, changes) == alone


def test_a_signal_that_ends_at_the_roll_is_newer_than_one_in_the_next_contract(tmp_path: Path) -> None:
    wants = "Want(1, minutes=960) if hour == 3 + 9 * bar.instrument else last"
    source = RULE.format(wants=wants, reenters=True).replace(", held=position", "")
    assert [name for name, _ in bought(tmp_path, source, 100)] == [OLD]


@pytest.mark.parametrize(("minutes", "contracts"), [(960, [OLD]), (990, [OLD]), (1020, [OLD]), (1080, [OLD, NEW])])
def test_a_position_whose_time_is_up_is_not_rolled(tmp_path: Path, minutes: int, contracts: list[str]) -> None:
    source = RULE.format(wants="LONG if hour == 3 else last", reenters=True)
    assert [name for name, _ in bought(tmp_path, source, 100, exits={"max_hold_min": minutes})] == contracts


def filled(folder: Path, bars: dict[str, dict[int, str]], source: str, **changes: Any) -> list[tuple[str, str]]:
    """Return the fills in a market at 100. `bars` has other bars by contract and hour; an empty one is missing."""
    for name in OLD, NEW:
        rows = ((at, bars.get(name, {}).get(hour, "100,101,99,100")) for hour, at in enumerate(HOURS[:30]))
        lines = "".join(f"{at},{prices},1e9\n" for at, prices in rows if prices)
        import_text(folder, name, "date,open,high,low,close,volume\n" + lines)
    settings = {"features": {"bar_s": 3600}, "risk": {"order_pct": 10}}
    book = write_book(folder, [], instruments=CHAIN, **(settings | changes))
    (folder / "rule.py").write_text(source)
    summary_of(book)
    return [(each.key, each.side) for each in logged(folder, "journal", OrderFilled)]


@pytest.mark.parametrize("latency_ms", [0, 100])
@pytest.mark.parametrize(
    ("wants", "bar", "is_rolled"),
    [
        ("Want(1, stop=95)", "100,101,95,100", False),
        ("Want(1, stop=95)", "100,120,96,100", True),
        ("Want(-1, stop=105)", "100,105,99,100", False),
        ("Want(1, take_profit=105)", "100,106,99,100", False),
        ("Want(-1, take_profit=95)", "100,101,94,100", False),
        ("Want(-1, take_profit=95)", "100,120,96,100", True),
    ],
)
def test_a_stop_or_target_that_is_reached_between_the_contracts_ends_the_trade(
    *, tmp_path: Path, wants: str, bar: str, is_rolled: bool, latency_ms: int
) -> None:
    source = RULE.format(wants=f"{wants} if hour == 3 else last", reenters=True)
    found = filled(tmp_path, {OLD: {20: bar}, NEW: {20: bar}}, source, venue={"latency_ms": latency_ms})
    assert [name for name, _ in found] == [OLD, OLD, NEW][: 2 + is_rolled]


@pytest.mark.parametrize(("low", "contracts"), [(80, [OLD, OLD]), (98, [OLD, OLD, NEW])])
def test_the_stop_of_the_built_in_rule_counts_between_the_contracts_too(
    tmp_path: Path, low: int, contracts: list[str]
) -> None:
    rising = {hour: f"{80 + hour},{81 + hour},{79 + hour},{81 + hour}" for hour in range(30)}
    rising[20] = f"100,101,{low},101"
    features = {"bar_s": 3600, "atr": 2, "ema_fast": 1, "ema_slow": 2}
    strategy = {"rule": "ema_cross", "mode": "advisory", "stop_atr": 1}
    found = filled(tmp_path, {OLD: rising, NEW: rising}, "", features=features, strategy=strategy)
    assert [name for name, _ in found] == contracts


@pytest.mark.parametrize(("minutes", "contracts"), [(1140, [OLD, OLD]), (1500, [OLD, OLD, NEW, NEW])])
def test_a_roll_does_not_wait_for_a_silent_contract_beyond_its_time_limit(
    tmp_path: Path, minutes: int, contracts: list[str]
) -> None:
    source = RULE.format(wants="LONG if hour == 3 else last", reenters=True)
    found = filled(tmp_path, {NEW: dict.fromkeys(range(20, 26), "")}, source, exits={"max_hold_min": minutes})
    assert [name for name, _ in found] == contracts


def test_a_model_stays_out_of_the_next_contract_after_its_stop(tmp_path: Path) -> None:
    (tmp_path / "level.txt").write_text("0")
    source = SOURCE.format(feature="close", answer="size + 0 * strength")
    assert [
        name for name, _ in bought(tmp_path, source, 90, strategy={"stop_atr": 3}, features={"bar_s": 3600, "atr": 2})
    ] == [OLD]


def test_a_lesson_does_not_judge_a_roll(tmp_path: Path) -> None:
    source = RULE.format(wants="hour >= 3", reenters=True)
    lessons = {"avoid": [["hour=20"], ["hour=21"]]}
    assert bought(tmp_path, source, 100, lessons=lessons) == [(OLD, 100), (NEW, 100)]


def test_a_roll_that_awaits_its_bar_is_proposed_once_and_stays_no_larger(tmp_path: Path) -> None:
    source = RULE.format(wants="hour >= 3", reenters=True)
    risk = {"order_pct": 10, "max_price_age_s": 300}
    assert bought(tmp_path, source, 50, risk=risk) == [(OLD, 100), (NEW, 100)]
    assert [x.reason for x in logged(tmp_path, "proposals", TradeProposed) if x.key == NEW] == [f"roll from {OLD}"]


@pytest.mark.parametrize(
    ("wants", "contracts"),
    [
        ("LONG if hour == 19 and bar.instrument else last", [NEW]),
        ("last or (Want(LONG, stop=bar.close - 5) if hour in (3, 18) else 0)", [OLD, OLD, NEW]),
        ("LONG if hour == 3 else 0 if hour == 18 and bar.instrument else last", [OLD]),
        ("LONG if hour == 3 and not bar.instrument else last", [OLD, NEW]),
    ],
    ids=["only there", "after a stop", "left there first", "never there"],
)
def test_a_newer_signal_counts_in_the_next_contract(tmp_path: Path, wants: str, contracts: list[str]) -> None:
    source = RULE.format(wants=wants, reenters=True).replace(", held=position", "")
    assert [name for name, _ in bought(tmp_path, source, 90)] == contracts


@pytest.mark.parametrize("when", ["hour == 3", "hour >= 3"])
@pytest.mark.parametrize(
    ("ladder", "later", "old", "new"),
    [
        ("[Want(0.5), Want(1, limit=90)]", 80, [50, 50], 100),
        ("[Want(0.5), Want(1, limit=90, stop=50)]", 80, [50, 50], 100),
        ("[Want(0.5), Want(1, limit=90)]", 95, [50], 50),
        ("[Want(0.25, limit=95), Want(0.5, limit=90), Want(1, limit=70)]", 80, [25, 25], 50),
        ("[Want(1), Want(0.5, limit=100.5)]", 100, [100], 50),
    ],
)
def test_a_ladder_goes_on_in_the_next_contract_from_where_it_was(
    *, tmp_path: Path, when: str, ladder: str, later: float, old: list[int], new: int
) -> None:
    found = bought(tmp_path, RULE.format(wants=f"{ladder} if {when} else last", reenters=True), later)
    assert found == [*((OLD, each) for each in old), (NEW, new)]
    assert [each.side for each in logged(tmp_path, "journal", OrderFilled) if each.key == NEW] == ["buy"]


@pytest.mark.parametrize("when", ["hour == 3", "hour == 3 + 9 * bar.instrument", "not held.side"])
def test_the_second_of_two_stop_entries_is_rolled_too(tmp_path: Path, when: str) -> None:
    wants = f"[Want(-1, trigger=50), Want(1, trigger=100.5)] if {when} else last"
    (_, old), new = bought(tmp_path, RULE.format(wants=wants, reenters=True), 90)
    assert new == (NEW, old)


def test_a_rung_adds_what_one_order_cannot_roll(tmp_path: Path) -> None:
    source = RULE.format(wants="[Want(0.5), Want(1, limit=100.5)] if hour == 3 else last", reenters=True)
    found = bought(tmp_path, source, 100, risk={"order_pct": 10, "max_order_notional": 6000})
    old, new = (sum(quantity for name, quantity in found if name == each) for each in (OLD, NEW))
    assert old == pytest.approx(new, abs=1) == 99


def test_a_liquidation_without_the_bar_of_its_hedge_is_said_beside_the_result(tmp_path: Path) -> None:
    import_bars(tmp_path, OLD, HOURS, [100.0] * 17 + [70.0] * 13)
    import_bars(tmp_path, NEW, HOURS[:17] + HOURS[18:], [100.0] * 17 + [70.0] * 12)
    legs = [{"id": name, "kind": "perpetual", "leverage": 20} for name in (OLD, NEW)]
    risk = {"order_pct": 400, "max_position_pct": 1000, "max_exposure_pct": 1000}
    wants = "SHORT if bar.instrument else LONG"
    summary = summary_of(write_book(tmp_path, [], wants, instruments=legs, risk=risk, features={"bar_s": 3600}))
    assert [each for each in summary["caveats"] if NEW in each and "2024-03-04 18:00" in each]
