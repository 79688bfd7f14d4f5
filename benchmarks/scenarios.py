"""Replays the table of scenarios in freqtrade's tests/optimize/test_backtest_detail.py. `make ports` runs this.

A row agrees if its trades have the same sides, open and close in the same bars, and make the same profit to 0.1 % of
the stake, as in freqtrade's own test. The names of exits are not compared. Fails unless exactly the known rows differ.
"""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson

from benchmarks.ports import import_files, original, replayed
from tests.support.strategies.ports import COIN, DAY, HOUR, Fill, Port

TRAILED = 9, 12, 34, 35, 36, 37, 38
"""These rows are also replayed on minutes, with each hour's best price first. They must trade in the same hours."""
KNOWN = {
    TRAILED: "freqtrade trails the stop inside the bar, on a path that it assumes; a rule moves it at the close",
    (11, 24): "the bar opens below the stop, which sells there; freqtrade gets a better price later in that bar",
    (20,): "the bar opens above the target, which sells there; freqtrade sells lower",
    (16,): "an exit at the market gets the open; freqtrade gives it the bar's low",
    (40, 44, 48): "a limit beyond the market fills at the open; freqtrade fills it at the limit or the bar's extreme",
    (42,): "the target is likely reached after the entry, in its bar; freqtrade always waits for the next bar",
    (49, 52, 53): "freqtrade dates a trade by its first order, which never filled",
}
RULE = """
from quorum import FLAT, Want, rule
from quorum.indicators import position

@rule(reenter=True)
def scenario(bar, last, held=position):
    now, side = round(bar.hour * {per_hour}), held.side
    gain = [gain for minutes, gain in {roi} if minutes <= held.minutes][-1] + 1e-9  # an ROI must be exceeded
    if not side:
        if new := {entries}[now]:
            return Want(new, stop_pct={stop_pct}, take_profit_pct=100 * gain, {entry})
        if now and (new := {entries}[now - 1]) and {adjusted}:
            return Want(new, stop_pct={stop_pct}, take_profit_pct=100 * gain, limit={adjusted}, bars={bars})
        return last
    if {exits}[now] == side or gain < 0:
        return Want(FLAT, {exit})
    target, is_ahead = held.entry * (1 + side * gain), side * (held.peak / held.entry - 1) > {offset}
    if trail := {trail_ahead} if is_ahead else {trail}:
        return Want(side, take_profit=target, stop=held.peak * (1 - side * trail))
    return Want(side, take_profit=target)
"""


def rule_of(row: dict[str, Any], per_hour: int) -> str:
    """Return the rule for a row's signals and settings. Freqtrade's percentages are of the stake, not the price."""
    signals = [[*bar[6:10], 0, 0] for bar in row["data"]]
    leverage = row.get("leverage", 1)
    signals = [each if n == per_hour - 1 else [0] * 4 for each in signals for n in range(per_hour)]
    loss = -row["stop_loss"] / leverage
    trails = row.get("trailing_stop", False)
    limits = {side: row.get(f"custom_{side}_price") for side in ("entry", "exit")}
    return RULE.format(
        per_hour=per_hour,
        entries=tuple(each[0] - each[2] for each in signals),
        exits=tuple((each[1] - each[3]) * row.get("use_exit_signal", False) for each in signals),
        roi=sorted((int(minutes), gain / leverage) for minutes, gain in (row["roi"] or {0: 1}).items()),
        stop_pct=100 * loss,
        offset=row.get("trailing_stop_positive_offset", 0),
        trail=loss * trails * (not row.get("trailing_only_offset_is_reached")),
        trail_ahead=row.get("trailing_stop_positive", loss) * trails,
        adjusted=row.get("adjust_entry_price") or 0,
        bars=row.get("timeout", 60) // 60,
        **{side: f"limit={price}, bars=1" if price else "" for side, price in limits.items()},
    )


def outcome(row: dict[str, Any], fills: list[Fill]) -> tuple[list[tuple[int, int, bool]], float]:
    """Return each trade's two bars and whether it is short, and the profit. An open trade ends at the last open."""
    end = Fill((len(row["data"]) - 1) * HOUR, "", 0, row["data"][-1][1])
    trades = list(zip(fills[::2], [*fills[1::2], end], strict=False))
    profit = sum((b.price / a.price - 1) * (1 if a.quantity > 0 else -1) for a, b in trades) * row.get("leverage", 1)
    return [(int(a.time % DAY / HOUR), int(b.time % DAY / HOUR), a.quantity < 0) for a, b in trades], round(profit, 3)


def main() -> None:
    """Print the rows that differ, and why."""
    table = original("scenarios", "table")
    reasons = {row: why for rows, why in KNOWN.items() for row in rows}
    rows = orjson.loads((table / "table.json").read_bytes())
    different = set()
    with TemporaryDirectory() as folder:
        import_files(table.glob("T*.csv"), archive := Path(folder, "archive"))

        def traded(row: dict[str, Any], symbol: str, bar_s: int) -> list[Fill]:
            (file := Path(folder, "scenario.py")).write_text(rule_of(row, HOUR // bar_s), "utf-8")
            return replayed(Port(str(file), "", "", bar_s, {}, COIN), [symbol], archive)

        import_files([table / f"M{number}.csv" for number in TRAILED], archive)
        for number, row in enumerate(rows):
            ours = outcome(row, traded(row, f"T{number}", HOUR))
            trades = [(each["open_tick"], each["close_tick"], each.get("is_short", False)) for each in row["trades"]]
            if ours != (theirs := (trades, round(row["profit_perc"], 3))):
                different.add(number)
                print(f"{number:2}  theirs {theirs}, ours {ours}: {reasons.get(number, 'NOT EXPLAINED')}")
            if number in TRAILED:
                print(f"    on minutes, ours {(finer := outcome(row, traded(row, f'M{number}', 60)))}")
                if finer[0] != trades:
                    sys.exit(f"row {number} differs on minutes too; find its other cause")
    print(f"{len(rows) - len(different)} of {len(rows)} rows agree")
    if changed := different ^ reasons.keys():
        sys.exit(f"rows {sorted(changed)} have changed; find out why, and update KNOWN and docs/strategies.md")


if __name__ == "__main__":
    main()
