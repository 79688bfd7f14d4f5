"""No ranking depends on the order of the book's instruments, whichever of them lacks a value."""

from __future__ import annotations

from itertools import permutations
from math import nan
from pathlib import Path

import pytest

from quorum.strategies.nan_ordering import highest, lowest, ordered, sort
from tests.cli.markets import dates, import_bars, summary_of, write_book

DAYS = dates("2024-03-01", 8)
NEW, SLOW, FAST = "NEW/USD@x", "SLOW/USD@x", "FAST/USD@x"


@pytest.mark.parametrize("values", list(permutations([2.0, nan, 1.0, 3.0]))[::2])
def test_a_missing_value_is_left_out_or_last(values: tuple[float, ...]) -> None:
    pairs, listed = [(value, k) for k, value in enumerate(values)], list(values)
    sort(listed, key=lambda value: -value)
    assert (highest(values), highest(*values), lowest(iter(values)), highest(pairs)[0]) == (3, 3, 1, 3)
    assert values[lowest(range(4), key=values.__getitem__)] == 1
    assert ordered(values)[:3] == [1, 2, 3]
    assert [value for value, _ in ordered(pairs, reverse=True)[:3]] == listed[:3] == [3, 2, 1]


def test_without_values_they_answer_as_python_does() -> None:
    assert (highest([], default=7), highest([], key=abs, default=7), str(lowest([nan, nan]))) == (7, 7, "nan")
    with pytest.raises(ValueError, match="empty"):
        highest([])


def traded(folder: Path, ids: list[str], wants: str, parameters: str) -> list[str]:
    summary_of(write_book(folder, ids, wants, parameters, risk={"order_pct": 10}))
    return sorted(",".join(line.split(",")[:3]) for line in (folder / "run/trades.csv").read_text().splitlines()[1:])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wants", "parameters"),
    [
        ("own == max(all_)", "own=roc(1), all_=across(roc(1))"),
        ("-1.0 * (own == sorted(all_)[0])", "own=roc(1), all_=across(roc(1))"),
        ("place == 1", "place=rank(roc(1))"),
        ("place == 1", "place=rank(close * 0.0)"),
    ],
)
def test_a_late_listing_gives_the_same_trades_in_any_place(tmp_path: Path, wants: str, parameters: str) -> None:
    import_bars(tmp_path, SLOW, DAYS, [100 + n for n in range(8)])
    import_bars(tmp_path, FAST, DAYS, [100 + 2 * n for n in range(8)])
    import_bars(tmp_path, NEW, DAYS[4:], [100, 104, 105, 106])
    first, last = (traded(tmp_path, ids, wants, parameters) for ids in ([NEW, SLOW, FAST], [FAST, SLOW, NEW]))
    assert first == last != []
