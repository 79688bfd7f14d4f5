"""Which caveats are shown beside a result, and how the rest is pointed to."""

import re

import pytest

from quorum.runs import remarks
from quorum.runs.caveat import Caveat
from quorum.runs.remarks import Remarks, by_weight, warnings_of
from tests.support.architecture.tree import ROOT


def caveats_of(*codes: str) -> list[Caveat]:
    return [Caveat(code, f"Finding {n}") for n, code in enumerate(codes)]


def test_what_could_change_the_result_most_comes_first() -> None:
    found = caveats_of("open_trades", "unfilled", "no_dividends", "pessimistic", "cutoff", "split", "stopped")
    assert by_weight(found) == found[::-1]


def test_many_of_one_kind_do_not_hide_another() -> None:
    found = caveats_of("forced_close", "forced_close", "forced_close", "missing_prices", "unfilled", "lake")
    codes = [caveat.code for caveat in by_weight(found)]
    assert codes == ["forced_close", "missing_prices", "unfilled", "forced_close", "forced_close", "lake"]


def test_sentences_without_a_code_stand_before_the_routine_ones() -> None:
    warnings = warnings_of(caveats_of("lake", "unfilled"), "terminal", ["Uncoded."])
    assert warnings == ["Finding 1.", "Uncoded.", "Finding 0."]


def test_every_ranked_code_is_one_of_the_manual() -> None:
    documented = set(re.findall(r"`(\w+)`", (ROOT / "docs/results.md").read_text()))
    assert remarks._RANKS.keys() <= documented


@pytest.mark.parametrize(
    ("assumed", "warnings", "details", "lines"),
    [
        ("", "", "", []),
        ("Assumed.", "a", "", ["a", "Assumed."]),
        ("", "", "x", ["`more` shows 1 more note."]),
        ("Assumed.", "abcde", "x", ["a", "b", "c", "Assumed. `more` shows 2 more warnings and 1 more note."]),
    ],
)
def test_the_last_line_counts_what_is_left_out(assumed: str, warnings: str, details: str, lines: list[str]) -> None:
    chosen = Remarks.of(assumed, list(warnings), details)
    assert chosen.shown("more") == lines
    assert set(chosen.in_full()) == {assumed, *warnings, *details} - {""}
