"""A rule gets what it asks for although a second venue, a lesson, a halt or a schedule comes in between."""

from pathlib import Path
from typing import Any

import pytest

from quorum.schemas.events.execution import OrderFilled
from tests.support.cli.markets import import_bars, import_text, summary_of, write_book
from tests.support.replay.chains import HOURS, RULE
from tests.support.replay.currencies import logged

FIRST = "A/USD@a"
SECOND = "A/USD@b"
CLOSES = [100.0, 101.0, 104.0, 99.0, 95.0, 98.0] * 5
HALVES = "Want(0.5, limit=110), Want(0, limit=120)"
BREAKOUT = "last or [Want(1, trigger=103, stop_pct=2), Want(-1, trigger=97, stop_pct=2)]"


def fills(folder: Path, wants: str, *ids: str, gap: int = 0, **changes: Any) -> list[tuple[Any, ...]]:
    """Return instrument, side, quantity, price and time of each fill. FIRST lacks `gap` bars."""
    folder.mkdir(exist_ok=True)
    for name in ids:
        import_bars(folder, name, HOURS[:5] + HOURS[5 + gap * (name == FIRST) :], CLOSES)
    settings: dict[str, Any] = {"features": {"bar_s": 3600}, "risk": {"order_pct": 10, "max_price_age_s": 300}}
    settings |= {"execution": {"route": True}, "venue": {"fees": {"a": {"taker_bps": 9}}}} if len(ids) > 1 else {}
    instruments = [{"id": name, "lot_size": 1, "shortable": True} for name in ids]
    book = write_book(folder, [], instruments=instruments, **settings | changes)
    (folder / "rule.py").write_text(RULE.format(wants=wants, reenters=True))
    summary_of(book)
    return [(x.key, x.side, x.quantity, x.price, x.observed_at) for x in logged(folder, "journal", OrderFilled)]


@pytest.mark.parametrize(
    "wants",
    [
        "1 if last else 0.5",
        "0 if held.side else LONG",
        "Want(-held.side, trigger=bar.close - 2 * held.side) if held.side else last or LONG",
        "last or [Want(1), Want(0, limit=bar.close + 2)]",
        BREAKOUT,
    ],
)
def test_a_routed_rule_trades_as_at_the_cheaper_venue_alone(tmp_path: Path, wants: str) -> None:
    alone = fills(tmp_path / "alone", wants, SECOND)
    assert len(alone) > 1
    assert fills(tmp_path / "cheaper-last", wants, FIRST, SECOND) == alone
    assert fills(tmp_path / "cheaper-first", wants, SECOND, FIRST) == alone


def test_a_routed_rule_sees_the_bars_of_its_first_listing_and_no_others(tmp_path: Path) -> None:
    assert fills(tmp_path / "whole", "hour == 6", SECOND, FIRST, gap=3) == fills(tmp_path / "one", "hour == 6", SECOND)
    assert not fills(tmp_path, "hour == 6", FIRST, SECOND, gap=3)


@pytest.mark.parametrize(("limit", "listing"), [(96, FIRST), (102, SECOND)])
def test_a_limit_that_will_rest_is_routed_by_the_maker_fee(tmp_path: Path, limit: int, listing: str) -> None:
    fees = {"a": {"taker_bps": 20}, "b": {"taker_bps": 10, "maker_bps": 10}}
    assert fills(tmp_path, f"Want(1, limit={limit})", FIRST, SECOND, venue={"fees": fees})[0][0] == listing


@pytest.mark.parametrize(("avoided", "entry"), [("long", "sell"), ("short", "buy")])
def test_a_lesson_against_one_side_of_a_breakout_leaves_the_other(tmp_path: Path, avoided: str, entry: str) -> None:
    found = fills(tmp_path, BREAKOUT, FIRST, lessons={"avoid": [[f"side={avoided}"]]})
    assert len(found) > 4
    assert {each[1] for each in found[::2]} == {entry}


def test_a_refused_stop_entry_closes_the_position_only_at_its_trigger(tmp_path: Path) -> None:
    wants = "Want(-1, trigger=97) if held.side else last or hour == 0"
    _, (_, side, _, price, _) = fills(tmp_path, wants, FIRST, lessons={"avoid": [["side=short"]]})
    assert (side, 95 <= price <= 97) == ("sell", True)


def test_a_rule_decides_afresh_once_a_breaker_has_closed_what_it_would_reverse(tmp_path: Path) -> None:
    breakers = {"flash_move_pct": 4.5, "cooldown_min": 30, "responses": {"flash_move": "close"}}
    found = fills(tmp_path, "Want(-1, trigger=50) if held.side else last or LONG", FIRST, breakers=breakers)
    assert [each[1] for each in found[:3]] == ["buy", "sell", "buy"]


def slow_fills(folder: Path, wants: str) -> list[tuple[Any, ...]]:
    """Return instrument, side and quantity of each fill, where bars fill 10 and then 20 of a limit entry of 100."""
    bars = ["100,100,99,100,100"] * 2 + ["99,104,99,104,200"] * len(HOURS)
    rows = "".join(f"{hour},{bar}\n" for hour, bar in zip(HOURS, bars, strict=False))
    import_text(folder, FIRST, f"date,open,high,low,close,volume\n{rows}")
    settings: dict[str, Any] = {"features": {"bar_s": 3600}, "execution": {"style": "limit", "lifetime_s": 36_000}}
    book = write_book(folder, [], instruments=[{"id": FIRST, "lot_size": 1}], risk={"order_quantity": 100}, **settings)
    (folder / "rule.py").write_text(RULE.format(wants=wants, reenters=True))
    summary_of(book)
    return [(x.key, x.side, x.quantity) for x in logged(folder, "journal", OrderFilled)]


def test_an_add_follows_the_limit_entry_that_it_has_waited_for(tmp_path: Path) -> None:
    found = slow_fills(tmp_path, "1 if last else 0.5")
    assert sum(each[2] for each in found) == pytest.approx(100, abs=3)


def test_an_add_whose_limit_has_not_filled_is_proposed_again(tmp_path: Path) -> None:
    execution = {"style": "limit", "lifetime_s": 3_600, "offset_bps": 15}
    found = fills(tmp_path, "1 if hour >= 5 else 0.2", FIRST, execution=execution)
    assert sum(each[2] for each in found) == pytest.approx(100, abs=5)


def test_a_lower_fraction_ends_a_limit_entry(tmp_path: Path) -> None:
    found = slow_fills(tmp_path, "1 if hour < 2 else 0.1")
    assert [each[1:3] for each in found] == [("buy", 10), ("buy", 20), ("sell", 20)]


def test_a_limit_exit_also_closes_the_part_that_fills_beside_it(tmp_path: Path) -> None:
    wants = "last if hour else [Want(1), Want(0, limit=103)]"
    found = slow_fills(tmp_path, wants)
    assert [sum(each[2] for each in found if each[1] == side) for side in ("buy", "sell")] == [30, 30]


def test_a_schedule_that_a_limit_exit_has_ended_counts_only_what_it_has_filled(tmp_path: Path) -> None:
    wants = "0.5 if hour >= 9 else last if hour else [Want(1), Want(0.05, limit=103)]"
    found = slow_fills(tmp_path, wants)
    assert sum(each[2] if each[1] == "buy" else -each[2] for each in found) == pytest.approx(50, abs=2)


@pytest.mark.parametrize(
    ("rungs", "later", "volume", "risk"),
    [
        ("Want(1)", "", 400, {"order_quantity": 101}),
        ("Want(0.6)", f"[Want(1), {HALVES}] if hour == 4 else", 1e6, {"order_pct": 10}),
        (
            "Want(1), Want(0.9, limit=101)",
            "[Want(0.5, limit=111), Want(0, limit=120)] if hour == 7 else",
            1e6,
            {"order_quantity": 103},
        ),
    ],
    ids=["an entry in parts", "an add at a lower price", "an exit that moves"],
)
def test_limit_exits_leave_no_rest(tmp_path: Path, rungs: str, later: str, volume: float, risk: object) -> None:
    prices = [100] * 4 + [79, 79, 102, 102, 102] + [112] * 4 + [122] * 4
    rows = "".join(f"{hour},{x},{x},{x},{x},{volume}\n" for hour, x in zip(HOURS, prices, strict=False))
    import_text(tmp_path, FIRST, f"date,open,high,low,close,volume\n{rows}")
    book = write_book(tmp_path, [], instruments=[{"id": FIRST, "lot_size": 1}], features={"bar_s": 3600}, risk=risk)
    wants = f"{later} last if hour else [{rungs}, {HALVES}]"
    (tmp_path / "rule.py").write_text(RULE.format(wants=wants, reenters=True))
    summary_of(book)
    found = logged(tmp_path, "journal", OrderFilled)
    bought, sold = (sum(each.quantity for each in found if each.side == side) for side in ("buy", "sell"))
    assert bought == sold > 100


def test_an_exit_that_fills_in_the_bar_of_an_add_still_sets_its_stop(tmp_path: Path) -> None:
    bars = ["100,100,100,100"] * 4 + ["80,111,80,105", "105,105,105,105"] + ["99,99,99,99"] * 2
    rows = "".join(f"{hour},{bar},1e6\n" for hour, bar in zip(HOURS, bars, strict=False))
    import_text(tmp_path, FIRST, f"date,open,high,low,close,volume\n{rows}")
    instruments = [{"id": FIRST, "lot_size": 1}]
    book = write_book(tmp_path, [], instruments=instruments, features={"bar_s": 3600}, risk={"order_quantity": 103})
    wants = "last if hour else [Want(0.6), Want(1, limit=85), Want(0.28, limit=110, stop=101)]"
    (tmp_path / "rule.py").write_text(RULE.format(wants=wants, reenters=True))
    summary_of(book)
    found = logged(tmp_path, "journal", OrderFilled)
    bought, sold = (sum(each.quantity for each in found if each.side == side) for side in ("buy", "sell"))
    assert bought == sold > 100
