"""A user's rule from the command line: the examples of docs/strategies.md, and whose code an audit runs."""

import csv
import json
import re
from pathlib import Path

import pytest
import yaml

from quorum.books.files import inspect_book, load_book
from quorum.user_code.code import read_code
from quorum.user_code.trust import is_trusted
from tests.support.cli.commands import EXAMPLES, ROOT, quorum, refusal
from tests.support.runs.caveats import caveat_codes

PAGE = (ROOT / "docs" / "strategies.md").read_text()
RULES = [
    code for code in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if "@rule" in code and "sklearn" not in code
]
"""tests/crosscheck runs the one that needs scikit-learn."""
BOOK = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)[0].replace("examples/archive", str(EXAMPLES / "archive"))
SPAN = ("--to", "2024-01-03")
HOURS = ("--to", "2024-01-01T06")


@pytest.fixture(autouse=True)
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("rsi.py").write_text(RULES[0])
    Path("rsi.yaml").write_text(BOOK)


def replay(span: tuple[str, str] = SPAN) -> dict[str, object]:
    result = quorum("replay", "rsi.yaml", *span, "--json", "--no-report")
    assert (result.code, result.err) == (0, "")
    return dict(json.loads(result.out))


@pytest.mark.sample(2)
@pytest.mark.parametrize("number", range(len(RULES)))
@pytest.mark.slow
def test_every_documented_rule_trades_and_passes_its_audit(number: int) -> None:
    Path("rsi.py").write_text(RULES[number])
    Path("rsi.yaml").write_text(re.sub(r"with: \{.*?\}, ", "", BOOK))
    assert replay()["end_equity"] != 100_000
    assert "every byte equal" in quorum("audit", "runs/rsi", "--code", "rsi.py").out


def test_code_in_a_run_folder_is_never_run() -> None:
    Path("rsi.py").write_text(source := RULES[0] + "open('ran', 'w').close()\n")
    replay(HOURS)
    Path("ran").unlink()
    assert json.loads(Path("runs/rsi/book.json").read_text())["strategy"]["rule"]["source"] == source
    assert "name your copy with --code" in quorum("audit", "runs/rsi").out
    assert "strategy.rule" in refusal("replay", "runs/rsi/book.json")
    Path("rsi.py").write_text(RULES[0] + "# edited\n")
    assert ", not rsi.py (" in refusal("audit", "runs/rsi", "--code", "rsi.py")
    assert not Path("ran").exists()


@pytest.mark.slow
def test_a_sweep_varies_an_indicator_and_equals_the_replay() -> None:
    varied = "--vary", "strategy.with.strength.period=10,20"
    assert quorum("sweep", "rsi.yaml", *SPAN, *varied, "--workers", "1", "--out", "swept").code == 0
    rows = csv.DictReader(next(Path("swept").glob("*.csv")).read_text().splitlines())
    equity = {row["strategy.with.strength.period"]: float(row["end_equity"]) for row in rows}
    assert equity["10"] == pytest.approx(replay()["end_equity"], abs=0.005)
    assert equity["20"] != equity["10"]


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("buy: 25", "by: 25", "rsi.py: `with` sets by, but the settings are: strength.period, buy, leave"),
        ("buy: 25", "buy: .nan", "strategy.with.buy"),
        ("rule: rsi.py", "rule: missing.py", "missing.py: no such file"),
        ("rule: rsi.py", "rule: rsi", "did you mean rsi.py"),
    ],
)
def test_a_mistake_in_the_book_is_one_sentence(old: str, new: str, words: str) -> None:
    Path("rsi.yaml").write_text(BOOK.replace(old, new))
    assert words in refusal("replay", "rsi.yaml")


def test_the_parameters_of_a_rule_that_has_none_of_them_are_named_as_unused() -> None:
    Path("rsi.yaml").write_text(BOOK.replace("rule: rsi.py", "rule: ema_cross"))
    assert "strategy.with" in inspect_book(Path("rsi.yaml")).origins.unused


def test_a_failing_rule_ends_the_replay_with_bar_and_line() -> None:
    Path("rsi.py").write_text(RULES[0].replace("strength < buy", "1 / (bar.hour - 5) > 0"))
    failed = quorum("replay", "rsi.yaml")
    assert failed.code == 4
    assert re.search(r"line 7.*ZeroDivisionError.*bar of .* that opened at 2024-01-01 05:00", failed.err, re.DOTALL)
    assert "it left no summary" in quorum("audit", "runs/rsi", "--code", "rsi.py").out


@pytest.mark.slow
def test_a_run_says_that_an_open_position_was_not_resized() -> None:
    Path("rsi.py").write_text(RULES[0].replace("return LONG", "return 1 if last else 0.5"))
    Path("rsi.yaml").write_text(BOOK + "risk: {max_orders_per_day: 1}\n")
    assert "limited_entries" in caveat_codes(replay())


@pytest.mark.slow
def test_a_run_begins_after_its_warm_up_and_says_that_entries_stayed_small() -> None:
    Path("rsi.py").write_text(RULES[0].replace("buy=30.0", "slow=rsi(500), buy=30.0"))
    Path("rsi.yaml").write_text(BOOK + "venue: {max_volume_pct: 0.01}\n")
    summary = replay()
    assert summary["start"].startswith("2024-01-01T08:")
    assert re.search(r"only in part.*: [1-9].*counts ticks", str(summary["caveats"]))


def test_a_run_counts_the_shorts_and_the_sizes_that_the_rule_did_not_get() -> None:
    Path("rsi.py").write_text(RULES[0].replace("return FLAT", "return -1"))
    book = yaml.safe_load(BOOK) | {"risk": {"order_pct": 100, "max_position_pct": 10}}
    book["instruments"][0]["shortable"] = False
    Path("rsi.yaml").write_text(yaml.safe_dump(book))
    caveats = str(replay()["caveats"])
    assert re.search(
        r"did not take: [1-9].*max_position_pct kept smaller.*: [1-9].*cut at their fill.*: [1-9]", caveats
    )


@pytest.mark.slow
def test_a_run_says_that_entries_were_canceled_for_free_or_cut_by_exposure() -> None:
    source = RULES[0].replace("return LONG", "return Want(LONG, stop=bar.close - 1)")
    Path("rsi.py").write_text(f"from quorum import Want\n{source}")
    Path("rsi.yaml").write_text(BOOK + "risk: {max_exposure_pct: 5}\nvenue: {latency_ms: 10000}\n")
    assert re.search(r"canceled for free.*max_exposure_pct kept smaller", str(replay()["caveats"]))


def test_a_new_book_for_a_rule_adds_neither_votes_nor_stops() -> None:
    arguments = "new", "books/mine.yaml", "--archive", EXAMPLES / "archive", "--rule"
    Path("books").mkdir()
    assert "no such file" in refusal(*arguments, "missing.py")
    assert quorum(*arguments, "rsi.py").code == 0
    book = load_book(Path("books/mine.yaml"))
    assert (book.strategy.rule, book.asked, book.strategy.stop_atr) == (read_code(Path("rsi.py")), (), None)


@pytest.mark.slow
def test_a_new_file_passes_its_check_and_is_never_overwritten() -> None:
    assert quorum("new", "mine.py").code == 0
    assert "already exists" in refusal("new", "mine.py")
    checked = quorum("strategy", "check", "mine.py", "--events", "1000")
    assert checked.code == 0
    assert "the same answers across" in checked.out


def test_list_shows_rules_and_indicators_with_their_settings() -> None:
    listed = quorum("strategy", "list").out
    assert "rsi_reversion  with: {strength.period: 14, buy: 30, leave: 55}" in listed
    assert "rsi(period=14, of)" in listed


def test_a_book_accepts_the_parameters_that_the_list_shows_for_each_rule() -> None:
    listed = re.findall(r"^  (\w+)  with: (.*)", quorum("strategy", "list").out, re.MULTILINE)
    assert len(listed) > 20
    for rule, parameters in listed:
        instruments = "[{id: BTC/USD@x}, {id: ETH/USD@x}]"
        strategy = f"{{rule: {rule}, with: {parameters}}}"
        Path("listed.yaml").write_text(f"name: b\ncash: 1000\ninstruments: {instruments}\nstrategy: {strategy}\n")
        assert load_book(Path("listed.yaml")).strategy.settings == yaml.safe_load(parameters)


def test_only_trust_lets_a_file_run_live() -> None:
    replay(HOURS)
    assert not is_trusted(read_code(Path("rsi.py")))
    assert quorum("strategy", "trust", "rsi.py").code == 0
    assert is_trusted(read_code(Path("rsi.py")))
