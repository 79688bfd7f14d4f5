"""The Python API gives the results of the commands, as tables and charts."""

import json
import shutil
import signal
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from copy import deepcopy
from datetime import date
from decimal import localcontext
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import yaml
from pyarrow import csv

import quorum
from quorum.replay.engine import Engine
from quorum.research.books import changed_settings
from tests.support.cli.commands import EXAMPLES, refusal
from tests.support.cli.commands import quorum as command

BTC = EXAMPLES / "btc.yaml"
SHORT: dict[str, Any] = {"end": "2024-01-02T06:00"}
BOOK = {
    "name": "plain",
    "archive": EXAMPLES / "archive",
    "instruments": [{"id": "BTC/USD@synthetic", "lot_size": 0.0001}],
    "strategy": {"mode": "advisory"},
}


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> quorum.Run:
    return quorum.backtest(BTC, out=tmp_path_factory.mktemp("a"), **SHORT)


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> quorum.Run:
    return quorum.backtest(BTC, out=tmp_path_factory.mktemp("b"), cash=50_000, risk={"order_pct": np.int64(5)}, **SHORT)


@pytest.mark.slow
def test_changes_give_the_log_of_an_edited_file_and_pass_an_audit(small: quorum.Run) -> None:
    edited = yaml.safe_load(BTC.read_text()) | {"cash": 50_000}
    edited["risk"]["order_pct"] = 5
    Path("edited.yaml").write_text(yaml.safe_dump(edited, sort_keys=False))
    command("replay", "edited.yaml", "--archive", EXAMPLES / "archive", "--to", SHORT["end"])
    assert quorum.Run("runs/edited").summary.log_sha256 == small.summary.log_sha256
    assert command("audit", small.folder).code == 0


def test_a_dict_is_a_book_whose_files_are_loaded_and_which_stays_unchanged() -> None:
    before = deepcopy(BOOK)
    voter = {"models": {"trend": {"kind": "trend"}}, "consensus": {"agree": 1}, "text": {"keys": ["BTC"]}}
    analysts = {"models": ["trend"], "prompt": "numbers"}
    strategy = {"stop_atr": 7, "mode": "advisory"}
    run = quorum.backtest(BOOK, start=date(2024, 1, 1), strategy=strategy, analysts=analysts, **voter, **SHORT)
    assert (run.book.strategy.mode, run.book.strategy.stop_atr) == ("advisory", 7)
    assert run.book.analysts.prompt is not None
    assert before == BOOK


RULE = """
from quorum import rule

@rule
def wanted(bar, last, size=1.0, hour=1.0):
    return size if bar.hour > hour else last
"""


@pytest.mark.slow
def test_a_rule_is_read_from_the_working_directory_at_each_call_and_never_from_a_run(run: quorum.Run) -> None:
    options: dict[str, Any] = {"rule": "mine.py", "strategy": {"mode": "advisory"}, "end": "2024-01-01T04:00"}
    Path("mine.py").write_text(RULE)
    long = quorum.backtest(BTC, params={"hour": 2}, **options)
    Path("mine.py").write_text(RULE.replace("return size", "return -size"))
    short = quorum.backtest(BTC, **options)
    firsts = [one.trades.to_pylist()[0] for one in (long, short)]
    assert [(trip["side"], trip["opened_at"].hour) for trip in firsts] == [("long", 2), ("short", 1)]
    assert "strategy.rule" in repr(quorum.compare(long, short))
    assert str(long.book.strategy.rule) in quorum.compare(run, long).settings["b"].to_pylist()
    for recorded in (long.folder / "book.json", json.loads((long.folder / "book.json").read_text())):
        with pytest.raises(quorum.QuorumError, match=r"must name a \.py file"):
            quorum.backtest(recorded)


@pytest.mark.parametrize(("rule", "kept"), [(None, {"size": 0.5}), ("books/a.py", {"size": 0.5}), ("a.py", {})])
def test_the_parameters_in_a_book_apply_only_to_its_own_rule(rule: str | None, kept: dict[str, float]) -> None:
    Path("books").mkdir()
    Path("books/book.yaml").write_text("strategy: {rule: a.py, with: {size: 0.5, hour: 3}}")
    data, _ = changed_settings("books/book.yaml", rule, {"hour": 2}, {})
    assert data["strategy"]["with"] == kept | {"hour": 2}


def test_tables_equal_the_files_at_any_decimal_precision_and_reading_writes_nothing(run: quorum.Run) -> None:
    copy = shutil.copytree(run.folder, Path("copy"), ignore=shutil.ignore_patterns("*.csv"))
    opened = quorum.Run(copy)
    with localcontext(prec=3):
        tables = {"round_trips.csv": opened.trades, "trades.csv": opened.fills}
    for name, table in tables.items():
        assert len(table) > 1
        options = csv.ConvertOptions(column_types=table.schema)
        assert pa.table(table) == csv.read_csv(run.folder / name, convert_options=options)
    assert opened.marks.to_arrow() == pq.read_table(run.folder / "equity.parquet").cast(opened.marks.schema)
    assert list(copy.glob("*.csv")) == []
    assert run.trades.to_arrow() == opened.trades.to_arrow()


def test_orders_and_trades_agree_with_the_metrics(run: quorum.Run) -> None:
    orders = run.orders.to_pylist()
    assert len(orders) == run.metrics["orders"]
    filled = {one["order_id"]: one["average_price"] for one in orders if one["status"] == "filled"}
    assert filled == {fill["order_id"]: fill["price"] for fill in run.fills.to_pylist()}
    assert {one["filled_quantity"] for one in orders if one["status"] == "canceled"} == {0}
    assert np.nanmean(run.trades["net_pnl"].to_numpy()) == pytest.approx(run.metrics["expectancy"])
    with pytest.raises(KeyError, match=r"sharp is not a metric; use one of .*sharpe"):
        run.metrics["sharp"]


def test_a_log_of_decisions_gives_the_same_tables(run: quorum.Run) -> None:
    less = quorum.backtest(BTC, log="decisions", verdicts=run, **SHORT)
    for name in ("trades", "orders", "equity", "positions", "metrics"):
        assert getattr(less, name).to_arrow() == getattr(run, name).to_arrow()


@pytest.mark.slow
def test_a_run_without_trades_warns_and_has_empty_tables(run: quorum.Run) -> None:
    with pytest.warns(quorum.CaveatWarning) as caught:
        idle = quorum.backtest(BTC, end="2024-01-01T01:00")
    assert (str(caught[-1].message), caught[-1].filename) == ("\n".join(idle.caveats), __file__)
    assert idle.caveats[0] in repr(idle)
    assert (len(idle.trades), idle.trades.schema) == (0, run.trades.schema)
    assert idle.plot().data
    periods, *own = quorum.compare(run, idle).caveats
    assert periods.startswith("The periods differ")
    assert own == [f"B: {caveat}" for caveat in idle.caveats]


@pytest.mark.slow
def test_variants_get_their_own_folders_and_a_replaced_run_says_so() -> None:
    first, again, other = (quorum.backtest(BOOK, cash=cash, report=False, **SHORT) for cash in (9_000, 9_000, 8_000))
    assert first.folder == again.folder != other.folder
    assert len(first.trades) > 0
    quorum.backtest(BOOK, out=other, force=True, report=False, **SHORT)
    with pytest.raises(quorum.QuorumError, match="a later run has replaced this one"):
        other.plot()


@pytest.mark.slow
def test_a_plot_joins_the_ends_of_trades_and_marks_breakers() -> None:
    limit: dict[str, Any] = {"breakers.max_drawdown_pct": 0.01, "breakers.responses.drawdown": "close"}
    with pytest.warns(quorum.CaveatWarning):
        run = quorum.backtest(BTC, report=False, **limit, **SHORT)
    traces = run.plot().data
    closed = [each for each in run.trades.to_pylist() if each["closed_at"]]
    joined = [pair for x in traces if x.line.dash for pair in zip(x.y[::3], x.y[1::3], strict=True)]
    assert closed
    assert np.allclose(sorted(joined), sorted((each["entry_price"], each["exit_price"]) for each in closed))
    assert [len(x.x) for x in traces if x.name == "Breaker closes"] == [run.summary.risk.breakers["drawdown"]]


def test_a_replay_runs_in_any_thread_and_leaves_the_output_alone() -> None:
    streams = sys.stdout, sys.stderr
    with ThreadPoolExecutor() as pool:
        assert len(pool.submit(quorum.backtest, BOOK, **SHORT).result().fills) > 0
    assert (sys.stdout, sys.stderr) == streams


@pytest.mark.slow
def test_an_interrupt_stops_the_caller_and_keeps_the_partial_result(monkeypatch: pytest.MonkeyPatch) -> None:
    run_engine = Engine.run
    interrupts = iter([False, True, True])

    def interrupted(*args: Any) -> Iterator[Any]:
        is_due = next(interrupts, False)
        for frame in run_engine(*args):
            if is_due:
                is_due = False
                signal.raise_signal(signal.SIGINT)
            yield frame

    monkeypatch.setattr(Engine, "run", interrupted)
    with pytest.raises(KeyboardInterrupt, match="1 of 2 settings are complete"):
        quorum.sweep(BOOK, {"cash": [8_000, 9_000]}, workers=1, out="swept", **SHORT)
    assert len(csv.read_csv("swept/sweep.csv")) == 1
    with pytest.raises(KeyboardInterrupt, match="the partial run is in part"):
        quorum.backtest(BOOK, out="part")
    assert quorum.Run("part").caveats[0].startswith("Partial")


def _interrupt_backtest(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    """Press Ctrl-C during one of the next backtests, counted from 1."""
    run_engine = Engine.run
    numbers = count(1)

    def interrupted(*args: Any) -> Iterator[Any]:
        is_due = next(numbers) == number
        for frame in run_engine(*args):
            if is_due:
                is_due = False
                signal.raise_signal(signal.SIGINT)
            yield frame

    monkeypatch.setattr(Engine, "run", interrupted)


@pytest.mark.parametrize(("number", "said"), [(1, "nothing was written"), (2, "swept/partial/sweep.csv")])
def test_an_interrupted_sweep_keeps_the_finished_one(monkeypatch: pytest.MonkeyPatch, number: int, said: str) -> None:
    quorum.sweep(BOOK, {"cash": [6_000, 7_000]}, workers=1, out="swept", **SHORT)
    finished = Path("swept/sweep.csv").read_bytes()
    _interrupt_backtest(monkeypatch, number)
    with pytest.raises(KeyboardInterrupt, match=said):
        quorum.sweep(BOOK, {"cash": [8_000, 9_000]}, workers=1, out="swept", force=True, **SHORT)
    assert Path("swept/sweep.csv").read_bytes() == finished

    quorum.sweep(BOOK, {"cash": [8_000, 9_000]}, workers=1, out="swept", force=True, **SHORT)
    assert Path("swept/sweep.csv").read_bytes() != finished
    assert not Path("swept/partial").exists()


@pytest.mark.parametrize("divisors", [[0], [0, 10]])
def test_a_sweep_with_failures_keeps_the_complete_one(divisors: list[int]) -> None:
    Path("r.py").write_text("from quorum import rule\n@rule\ndef wanted(bar, last, divisor=10): return 1 / divisor")
    quorum.sweep(BOOK, {"strategy.with.divisor": [5, 20]}, rule="r.py", workers=1, out="swept", **SHORT)
    finished = Path("swept/sweep.csv").read_bytes()
    with pytest.warns(quorum.CaveatWarning, match="is in swept/partial"):
        failed = quorum.sweep(
            BOOK, {"strategy.with.divisor": divisors}, rule="r.py", workers=1, out="swept", force=True, **SHORT
        )
    assert failed.folder.samefile("swept/partial")
    assert Path("swept/sweep.csv").read_bytes() == finished


def test_an_interrupted_run_keeps_the_finished_one(monkeypatch: pytest.MonkeyPatch) -> None:
    quorum.backtest(BOOK, out="run", **SHORT)
    finished = Path("run/summary.json").read_bytes()
    _interrupt_backtest(monkeypatch, 1)
    with pytest.raises(KeyboardInterrupt, match="the partial run is in run/partial"):
        quorum.backtest(BOOK, out="run", force=True)
    assert Path("run/summary.json").read_bytes() == finished
    assert quorum.Run("run/partial").caveats[0].startswith("Partial")


def test_repeating_the_run_of_a_function_keeps_the_users_files() -> None:
    def wanted(bar: Any, last: Any) -> float:
        return 0.1

    notes = quorum.backtest(BOOK, rule=wanted, **SHORT).folder / "notes.txt"
    notes.touch()
    assert quorum.backtest(BOOK, rule=wanted, **SHORT).folder == notes.parent
    assert notes.exists()


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        ({"csah": 5}, "csah is not a setting; did you mean cash"),
        ({"risk.order_pc": 5}, "risk.order_pc is not a setting; did you mean order_pct"),
        ({"fees": 0.001}, 'venue={"taker_bps": 10} for 0.1 %'),
        ({"fee": 0.0007}, 'venue={"taker_bps": 7} for 0.07 %'),
        ({"commission": 5}, r'venue={"taker_bps": \.\.\.}'),
        ({"venue": {"fees": 0.001}}, "venue.taker_bps, in basis points"),
        ({"cash": float("nan")}, "`cash`"),
        ({"cash": object()}, "cash must be a number"),
        ({"models": {}}, "removes nothing"),
        ({"start": "2024-01-03", "end": date(2024, 1, 2)}, "end 2024-01-02 is not after start 2024-01-03"),
        ({"log": "none"}, "log cannot be 'none'"),
        ({"rule": len}, "rule must be a function"),
        ({"rule": "gone.py"}, "gone.py: no such file"),
        ({"rule": "rsi_reversion", "params": {"byu": 1}}, "byu"),
        ({"book": 5}, "a book is the path of"),
        ({"book": BOOK | {"archive": ""}}, "pass archive=PATH"),
        ({"vary": {}}, "vary must be a dict"),
        ({"vary": {"cash": "1:5:1"}}, "cash needs a list"),
        ({"vary": {"cash": []}}, "cash needs a list"),
        ({"vary": {"archive": ["a", "b"]}}, "archive cannot be varied"),
        ({"vary": {"analysts.prompt": ["numbers", "mine.md"]}}, "mine.md: no such prompt"),
        ({"vary": {"cash": [5]}, "workers": 0}, "workers cannot be 0"),
    ],
)
def test_bad_input_is_refused_before_anything_is_written(arguments: dict[str, Any], sentence: str) -> None:
    call: Any = quorum.sweep if "vary" in arguments else quorum.backtest
    with pytest.raises(quorum.QuorumError, match=sentence):
        call(**{"book": BTC} | arguments)
    assert not Path("runs").exists()


@pytest.mark.slow
def test_the_chart_marks_the_trades_of_the_chosen_instrument() -> None:
    run = quorum.backtest(EXAMPLES / "pair.yaml", **SHORT)
    second = run.summary.instruments[1]
    marked = [y for trace in run.plot(second).data if "entry" in (trace.name or "") for y in trace.y]
    entries = [trip["entry_price"] for trip in run.trades.to_pylist() if trip["instrument"] == second]
    assert sorted(marked) == pytest.approx(sorted(entries))
    assert 0 < len(entries) < len(run.trades)
    with pytest.raises(quorum.QuorumError, match="DOGE is not an instrument of this run"):
        run.plot("DOGE")


@pytest.mark.slow
def test_the_best_row_of_a_sweep_equals_its_replay() -> None:
    vary: dict[str, Any] = {"risk.order_pct": np.arange(10, 0, -5), "strategy.stop_atr": (3, 4.5)}
    swept = quorum.sweep(BTC, vary, cash=50_000, workers=1, **SHORT)
    best = quorum.backtest(BTC, cash=50_000, **swept.best, **SHORT)
    ends = swept.results["end_equity"].to_pylist()
    assert best.summary.end_equity == ends[0] > max(ends[1:])
    assert swept.plot().data[0].type == "heatmap"


def test_failed_and_idle_settings_are_reported_and_never_the_best() -> None:
    Path("r.py").write_text("from quorum import rule\n@rule\ndef wanted(bar, last, divisor=10): return 0 / divisor")
    with pytest.warns(quorum.CaveatWarning):
        swept = quorum.sweep(BOOK, {"divisor": [0, 5]}, rule="r.py", workers=1, **SHORT)
    assert swept.results.select(["excluded", "fills"]).to_pydict() == {
        "excluded": ["never traded", "failed"],
        "fills": [0, None],
    }
    assert [each.values["count"] for each in swept.caveats if each.code == "rows_excluded"] == [1, 1]
    with pytest.raises(quorum.QuorumError, match="none is the best"):
        dict(swept.best)


@pytest.mark.slow
def test_the_function_and_the_command_compare_alike(run: quorum.Run, small: quorum.Run) -> None:
    compared = quorum.compare(run, small.folder)
    assert compared.settings["setting"].to_pylist() == ["cash", "risk.order_pct"]
    a = run.metrics["total_return_pct"]
    b = small.metrics["total_return_pct"]
    assert list(compared.metrics.to_pylist()[0].values()) == ["total_return_pct", a, b, pytest.approx(b - a)]
    assert [trace.y[-1] for trace in compared.plot().data] == pytest.approx([a, b], abs=1e-6)
    as_json = json.loads(command("compare", run.folder, small.folder, "--json").out)
    assert {part: as_json[part] for part in ("settings", "metrics", "caveats")} == {
        "settings": compared.settings.to_pylist(),
        "metrics": compared.metrics.to_pylist(),
        "caveats": list(compared.caveats),
    }
    printed = " ".join(command("compare", run.folder, small.folder).out.split())
    assert "cash 100000 50000" in printed
    assert printed.endswith("compare percentages, not amounts.")


@pytest.mark.slow
def test_a_comparison_notices_other_data_but_not_a_moved_archive() -> None:
    before = quorum.backtest(BOOK, **SHORT)
    shutil.copytree(EXAMPLES / "archive", "moved")
    assert quorum.compare(before, quorum.backtest(BOOK, archive="moved", **SHORT)).caveats == ()
    shutil.rmtree("moved/news")
    assert "different data" in quorum.compare(before, quorum.backtest(BOOK, archive="moved", **SHORT)).caveats[0]


@pytest.mark.slow
def test_compare_refuses_folders_without_metrics(run: quorum.Run) -> None:
    assert "is not the folder of a run" in refusal("compare", run.folder, "other")
    command("replay", BTC, "--to", "2024-01-01T01:00", "--log", "none", "--out", "other")
    assert "without a log has no metrics" in refusal("compare", run.folder, "other")
    Path("other/summary.json").write_text("{")
    assert "not a valid summary" in refusal("compare", run.folder, "other")
    Path("other/summary.json").unlink()
    assert "has no summary.json" in refusal("compare", run.folder, "other")
