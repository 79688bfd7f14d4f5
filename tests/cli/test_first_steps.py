"""What a new user meets: ordinary mistakes get a hint, and their own code is trusted."""

import shutil
from pathlib import Path

import pytest

from quorum.research.run import Run
from quorum.schemas.errors import BookError
from quorum.strategies.host import loading
from quorum.user_code import consent
from tests.support.architecture.tree import ROOT
from tests.support.cli.commands import quorum, refusal
from tests.support.error_codes import raises_code

RULE = """from quorum import FLAT, LONG, rule
from quorum.indicators import rsi


@rule
def wanted(bar, last, strength=rsi(14), buy=30.0):
    return LONG if strength < buy else FLAT
"""
WITH_HISTORY = "from quorum import history\n" + RULE.replace("buy=30.0", "buy=30.0, past=history(9)")
REPLAY = "replay", "rsi.yaml", "--no-report"
WHAT_IF = "replay", "runs/rsi", "--set=strategy.with.buy=35"


@pytest.fixture(autouse=True)
def _own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A folder with a rule, imported bars, and the book that `quorum new` writes for them."""
    monkeypatch.setenv("QUORUM_TRUST_DIR", str(tmp_path / "trust"))
    (tmp_path / "work").mkdir(mode=0o755)
    monkeypatch.chdir(tmp_path / "work")
    Path("rsi.py").write_text(RULE)
    assert quorum("import", ROOT / "examples/bars.csv", "--instrument=BTC/USD@csv").code == 0
    assert quorum("new", "rsi.yaml", "--rule=rsi.py", "--archive=archive").code == 0


def test_code_that_has_run_from_a_trusted_file_is_trusted_until_the_file_is_not(tmp_path: Path) -> None:
    assert quorum(*REPLAY).code == 0
    Path("rsi.py").write_text(RULE.replace("30.0", "31.0"))
    assert quorum(*WHAT_IF).code == 0
    shutil.rmtree(tmp_path / "trust" / "files")
    assert "is not trusted" in refusal(*WHAT_IF)


def test_a_run_of_own_code_is_saved_as_a_book_wherever_a_what_if_may_run_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert quorum(*REPLAY).code == 0

    # A new process knows the code only from the user's records.
    monkeypatch.setattr(loading, "_LOADED", set())
    monkeypatch.setattr(consent, "_vouched", set())
    with monkeypatch.context() as stranger:
        stranger.setenv("QUORUM_TRUST_DIR", str(tmp_path / "other"))
        with raises_code(BookError, "untrusted_code", file="rsi.py"):
            Run("runs/rsi").save_book("saved")
    assert Run("runs/rsi").save_book("saved").with_name("rsi.py").read_text() == RULE


def test_code_that_has_run_from_another_folder_is_not_trusted() -> None:
    Path("download").mkdir()
    Path("download/rsi.py").write_text(f"{RULE}# from a stranger\n")
    assert quorum(*REPLAY, "--set=strategy.rule=download/rsi.py", "--out=runs/rsi").code == 0
    assert "is not trusted" in refusal(*WHAT_IF)


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("risk:\n\torder_pct: 5", "indent with spaces"),
        ("stop_loss: 5%", "exits.stop_pct, in percent"),
        ("timeframe: 1h", "features.bar_s, in seconds"),
        ("exits: {stop_pct: 5%}", "write 5 instead"),
        ("breakers: {cooldown_min: 2h}", "write 120 instead"),
        ("risk: {max_order_notional: $5k}", "write 5000 instead"),
        ("risk: {max_drawdown: 20}", "breakers.max_drawdown_pct"),
        ("risk: 5", "{order_pct: …}"),
        ("models: [gpt-4o]", "{NAME: {kind: …}}"),
        ("analysts: {models: finance}", "[A, B]"),
        ("analysts: {every_min: 2.5}", "a whole number"),
        ("exits: {trailing_stop: 3}", "trail_pct"),
        ("replay: {from: yesterday}", "such as 2025-03-01"),
        ("entries: 1", "`signal`"),
        ("budget: 25000", "`cash`"),
        ("benchmark: SPY", "run.against"),
    ],
)
def test_a_mistake_in_a_book_names_what_was_meant(line: str, hint: str) -> None:
    Path("rsi.yaml").write_text(f"{Path('rsi.yaml').read_text()}{line}\n")
    assert hint in refusal(*REPLAY)


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("replay rsi.yaml --set features.bar_s=4h", "write 14400 instead"),
        ("replay rsi.yaml --set venue.taker_bps=0.1%", "write 10 instead"),
        ("replay rsi.yaml --set cash=100,000", "write 100000 instead"),
        ("replay rsi.yaml --set buy=35", "strategy.with.buy"),
        ("replay rsi.yaml --from 2019-01-01 --to 2019-06-01", "from 2024-01-01 to 2024-04-30"),
        ("replay rsi.yaml --timerange 20240101-20240301", "--from"),
        ("replay rsi.yaml --cash 5000", "--set PATH=VALUE"),
        ("sweep rsi.yaml --vary strategy.with.buy=range(25,35)", "FIRST:LAST:STEP"),
        ("sweep rsi.yaml --vary strategy.with.buy=25 30 35", "PATH=A,B,C"),
        ("sweep rsi.yaml --vary strategy.with.buy=25 --vary strategy.with.buy=30", "strategy.with.buy=A,B,C"),
        ("control limits rsi order_pct=1 risk.order_pct=50 --reason=test", "order_pct is given twice"),
        ("sweep rsi.yaml --vary strategy.with.buy=25,30,cash=1000,2000", "its own --vary"),
        ("replay AAPL", "--ticker AAPL"),
        ("replay rsi.yaml cash=5000", "--set"),
        ("replay prices.csv", "quorum import prices.csv"),
        ("explain runs/absent", "no such folder"),
        ("audit runs/absent", "no such folder"),
        ("explain rsi.yaml", "quorum replay rsi.yaml"),
        ("audit rsi.yaml", "quorum replay rsi.yaml"),
    ],
)
def test_a_mistake_in_a_command_names_what_was_meant(command: str, hint: str) -> None:
    assert hint in refusal(*command.split())


@pytest.mark.parametrize("place", ["runs/rsi/summary.json", "runs"])
def test_a_path_beside_a_run_leads_to_the_run(place: str) -> None:
    assert quorum(*REPLAY).code == 0
    assert refusal("audit", place).endswith(" runs/rsi")


def test_a_text_in_place_of_a_number_is_not_quoted_because_it_may_be_a_secret() -> None:
    said = refusal(*REPLAY, "--set=risk.order_pct=sk-123abc")
    assert ("in percent" in said, "123abc" in said) == (True, False)


@pytest.mark.parametrize("setting", ["api_key", "token", "api_key_env"])
@pytest.mark.parametrize("key", ["sk-ant-123abc", "gsk_123abc", "Xy123abc"])
def test_a_key_in_a_book_is_refused_and_written_nowhere(setting: str, key: str) -> None:
    model = f"models: {{claude: {{kind: anthropic, model_id: claude-haiku-4-5, {setting}: {key}}}}}"
    Path("rsi.yaml").write_text(f"{Path('rsi.yaml').read_text()}{model}\n")
    said = refusal(*REPLAY)
    assert ("environment variable" in said, key in said, Path("runs").exists()) == (True, False, False)


@pytest.mark.parametrize(("size", "is_warned"), [("0.2", True), ("20", False)])
def test_a_size_that_looks_like_a_fraction_gets_a_warning(size: str, is_warned: bool) -> None:
    done = quorum(*REPLAY, f"--set=risk.order_pct={size}")
    assert (done.code, "write 20" in done.err) == (0, is_warned)


@pytest.mark.parametrize(
    ("source", "hint"),
    [
        ("from backtesting import Strategy\n", "docs/strategies.md"),
        ("class Cross:\n    def next(self): ...\n", "docs/strategies.md"),
        (RULE.replace("rsi(14)", "rsi(bar.close, 14)"), "strength=rsi(14)"),
        (RULE.replace("import rsi", "import RSI"), "lower case"),
        (RULE.replace("strength <", "close <"), "bar.close"),
        (RULE.replace("strength <", "bar.Close <"), "bar.close"),
        (RULE.replace("strength <", "bar['close'] <"), "bar.close"),
        (RULE.replace("strength <", "strength[-1] <"), "history(200)"),
        (RULE.replace("buy=30.0", "buy=30.0, past=history(9)"), "from quorum import history"),
        (RULE.replace("import rsi", "import history, rsi"), "from quorum import history"),
        (RULE.replace("from quorum.indicators", "from quorum"), "from quorum.indicators import rsi"),
        (RULE.replace("rsi(14)", "ema(14)"), "from quorum.indicators import ema"),
        (WITH_HISTORY.replace("strength <", "past.close.rolling(3).mean() <"), "past.frame()"),
    ],
)
def test_a_habit_from_another_engine_gets_advice(source: str, hint: str) -> None:
    Path("rsi.py").write_text(source)
    done = quorum(*REPLAY)
    assert (done.code > 0, hint in done.err) == (True, True)


def test_adjusted_closes_with_raw_opens_are_refused_with_the_remedy() -> None:
    rows = (f"2020-01-{day:02},100,101,99,{90 + day / 10}" for day in range(1, 21))
    Path("mixed.csv").write_text("\n".join(["Date,Open,High,Low,Close", *rows]))
    said = refusal("import", "mixed.csv")
    assert ("use the raw close" in said, "--max-lost-pct" in said) == (True, False)


@pytest.mark.parametrize(("key", "is_warned"), [("Bitcoin", True), ("BTC", False)])
def test_news_under_a_key_that_the_book_does_not_read_gets_a_warning(key: str, is_warned: bool) -> None:
    Path("news.csv").write_text("time,title\n2024-01-05T10:30:00Z,Bitcoin surges to a record\n")
    assert quorum("import", "news", "news.csv", f"--key={key}", "--into=archive").code == 0
    voter = "--set=models={finance: {kind: finance}}", "--set=analysts.models=[finance]", "--set=consensus.agree=1"
    done = quorum(*REPLAY, *voter, "--set=strategy.mode=consensus", "--to=2024-01-07")
    assert (done.code, f"keys such as '{key}'" in done.err) == (0, is_warned)
