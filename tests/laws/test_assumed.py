"""Every way in has the same defaults, and every result names them in one line, warns in three, and keeps the rest."""

import json
import re
from html import unescape
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv

import quorum as api
from quorum.reports.pages.tear_sheet import read_tear_sheet
from quorum.research.frames import bars as frames
from quorum.runs import remarks
from quorum.runs.study import Study
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.book.venue import VenueSettings
from tests.support.api.workbench import desk, served
from tests.support.cli.commands import quorum
from tests.support.research.daily_bars import walk
from tests.support.system.bugs import Bug, planted

__all__ = ["desk", "served"]

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
COIN = "ETH/USD@file"
BARS = walk(1, 300)
BARE = {"name": "bare", "archive": "archive", "instruments": [{"id": COIN}], "features": {"bar_s": 86_400}}
MOST_LINES = 4


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(frames, "_imports", {})  # they remember their book, which a planted bug changes


def printed(*arguments):
    result = quorum(*arguments)
    assert result.code == 0, result
    return result.out


def import_bars(table, instrument=COIN, into="archive"):
    csv.write_csv(table, "bars.csv")
    printed("import", "bars.csv", "--instrument", instrument, "--into", into)


def figures(run):
    return run.metrics["total_return_pct"], run.metrics["fees_paid"], run.metrics["sharpe"]


# One table of defaults


def figures_by_door(rule):
    import_bars(BARS)
    printed("new", "new.yaml", "--rule", rule)
    return {
        "frame": figures(api.backtest(bars={"ETH/USD": BARS}, rule=rule)),
        "quorum new": figures(api.backtest("new.yaml", report=False)),
        "bare book": figures(api.backtest(BARE, rule=rule, report=False)),
    }


@pytest.mark.parametrize("rule", [DEFAULT_RULE, "sma_cross"])
def test_the_same_rule_and_bars_give_the_same_figures_through_every_door(rule, desk):
    by_door = figures_by_door(rule)
    import_bars(BARS, into=desk.root / "coin")
    job = desk.ended(desk.start(base="coin", rule=rule, name="page"))
    assert job.status == "done", job.error
    by_door["page"] = figures(api.Run(desk.root / "runs/page"))
    assert by_door == dict.fromkeys(by_door, by_door["bare book"])


def test_a_frame_pays_the_fee_of_the_schema():
    run = api.backtest(bars=BARS, rule="sma_cross")
    notional = sum(fill["quantity"] * fill["price"] for fill in run.fills.to_pylist())
    assert 10_000 * run.metrics["fees_paid"] / notional == pytest.approx(VenueSettings().taker_bps, abs=0.01)


# One line on what was assumed


def test_the_cash_of_a_future_is_named():
    run = api.backtest(bars={"ES=F": walk(1, 300)}, rule="sma_cross", risk={"order_quantity": 1})
    assert run.summary.start_equity == 10_000_000
    assert "10,000,000 USD of cash" in str(run)


CHOICES = {
    "100,000 USD of cash": {"cash": 100_000},
    "a fee of": {"venue": {"taker_bps": 10}},
    "slippage of": {"venue": {"slippage_bps": 1}},
    "a year on short": {"venue": {"borrow_pct": 3}},
    f"the rule {DEFAULT_RULE}": {"rule": DEFAULT_RULE},
}
"""Words of the line, each with a statement of the very value that Quorum would choose."""


def named_choices(**stated):
    line = api.backtest(bars={"ETH/USD": BARS}, **stated).summary.assumed
    return {words for words in CHOICES if words in line}


def test_the_line_names_what_quorum_chose_and_nothing_that_the_user_stated():
    assert named_choices() == set(CHOICES)
    for words, stated in CHOICES.items():
        assert named_choices(**stated) == set(CHOICES) - {words}
    for fee in ({"fees": {"file": {"taker_bps": 10}}}, {"fees": {COIN: {"taker_bps": 10}}}, {"fee_per_share": 0.01}):
        assert "a fee of" not in named_choices(venue=fee)


# Three warnings, and the rest one step away


def troubled_book():
    """Write a book whose run has five kinds of caveat, and return its file."""
    thin = pa.table({"date": BARS["date"], "close": BARS["close"], "volume": np.full(len(BARS), 500.0)})
    import_bars(thin)
    Path("rule.py").write_text(
        "from quorum import rule\nfrom quorum.indicators import sma\n"
        "@rule\ndef wanted(bar, last, mean=sma(5)):\n    return 1 if bar.close > mean else -1\n"
    )
    settings = {
        "instruments": [{"id": COIN, "shortable": False}],
        "strategy": {"rule": "rule.py"},
        "exits": {"stop_pct": 2},
        "risk": {"max_position_pct": 90},
    }
    Path("book.yaml").write_text(json.dumps(BARE | settings))
    return "book.yaml"


def lines_by_door():
    """Return the lines that each door shows beside one run, and all that the run has to say."""
    out = printed("replay", troubled_book(), "--out", "run").splitlines()
    sheet = read_tear_sheet(Path("run")).result
    run = api.Run("run")
    _, *in_python, _ = str(run).split("\n\n")
    shown = {
        "replay": out[out.index(sheet.luck.sentence) + 1 : -2],  # the speed and the report's path come last
        "python": in_python,
        "page": [*sheet.remarks.caveats, sheet.remarks.assumed],
    }
    return shown, run


def test_a_run_shows_four_lines_at_every_door_and_keeps_the_rest():
    shown, run = lines_by_door()
    assert len(run.caveats) > MOST_LINES
    for door, lines in shown.items():
        assert len(lines) == MOST_LINES, door
        assert run.summary.assumed in lines[-1], door
        assert lines[0].startswith(run.summary.all_caveats[0].finding), door

    command = re.findall(r"`quorum (.*?)`", shown["replay"][-1])[0].split()
    report = unescape(Path("run/report.html").read_text())
    assert len(printed(*command).splitlines()) == len(run.notes)
    assert set(run.caveats) < set(run.notes)
    assert all(caveat.finding in printed(*command) for caveat in run.summary.all_caveats)
    assert run.summary.assumed in report


def test_a_sweep_shows_four_lines_at_every_door_and_keeps_the_rest():
    book = troubled_book()
    vary = {"risk.max_position_pct": [80, 90], "venue.maker_bps": [1, 2], "venue.debit_pct": [1, 2]}
    options = [f"--vary={path}={low},{high}" for path, (low, high) in vary.items()]
    out = printed("sweep", book, *options, "--workers", "1", "--out", "swept")
    study = Study.read(Path("swept"))
    assert len(study.caveats) >= MOST_LINES
    assert [caveat for caveat in study.caveats if caveat in out] == study.caveats[: MOST_LINES - 1]
    assert printed("explain", "swept", "--notes").splitlines() == [*study.caveats, study.assumed]

    swept = api.sweep(book, vary, workers=1)
    assert sum(note in str(swept) for note in swept.notes) == MOST_LINES
    for text in (out, str(swept), Path("swept/sweep.html").read_text()):
        assert "100,000 USD of cash; a fee of 10 bps" in text


# No note on a part that the book does not have

ABSENT_PARTS = r"maker|vot(e|er|ed)\b|model|funding|liquidat|dividend|short|\bstop|breaker|\bnews|account"


def notes_on_absent_parts(instrument):
    """Return what a replay of a book with a long-only rule and market orders says about other parts."""
    import_bars(BARS, instrument)
    book = BARE | {"cash": 1_000_000, "instruments": [{"id": instrument}], "strategy": {"rule": "sma_cross"}}
    Path("book.yaml").write_text(json.dumps(book))
    out = printed("replay", "book.yaml", "--out", "run", "--no-report") + printed("explain", "run", "--notes")
    assert api.Run("run").metrics["fills"]
    return [line for line in out.splitlines() if re.search(ABSENT_PARTS, line, re.IGNORECASE)]


@pytest.mark.parametrize("instrument", [COIN, "ES=F@file"])
def test_no_note_is_about_a_part_that_the_book_lacks(instrument):
    assert notes_on_absent_parts(instrument) == []


# The laws find planted bugs

BUGS = {
    "own-fee": Bug("", 0, "books.starter", "**(costs or {})", '**(costs or {"taker_bps": 5})'),
    "own-averages": Bug("", 0, "books.starter", "has_averages=votes)", "has_averages=True)"),
    "cash-by-value": Bug("", 0, "reports.measures.assumptions", 'not book.is_stated("cash")', "book.cash == 100_000"),
    "maker-fee": Bug("", 0, "reports.measures.assumptions", "if trading.maker_fills:", "if True:"),
}


@pytest.mark.parametrize("name", ["own-fee", "own-averages"])
def test_a_door_with_a_default_of_its_own_is_found(name):
    with planted(name, BUGS):
        assert len(set(figures_by_door(DEFAULT_RULE).values())) > 1


def test_an_origin_that_is_inferred_from_the_value_is_found():
    with planted("cash-by-value", BUGS):
        assert "100,000 USD of cash" in named_choices(cash=100_000)


def test_a_fifth_line_is_found(monkeypatch):
    monkeypatch.setattr(remarks, "MOST_WARNINGS", MOST_LINES)
    shown, _ = lines_by_door()
    assert all(len(lines) > MOST_LINES for lines in shown.values())


def test_a_note_on_a_missing_part_is_found():
    with planted("maker-fee", BUGS):
        assert notes_on_absent_parts(COIN)
