"""Commands that need an optional dependency name the extra that installs it."""

import json
import re
import shlex
import subprocess
import sys
import tomllib
from importlib.metadata import PathDistribution
from pathlib import Path

import pytest

from quorum.cli.prerequisites import modules_of_tickers
from quorum.connectors.extras import EXTRA_OF, install_command, not_installed
from quorum.connectors.keys import ALPACA_KEYS
from quorum.files.user_folders import books_folder
from tests.support.cli.commands import quorum

ROOT = Path(__file__).parents[2]
RUN = "import sys; sys.modules[{module!r}] = None; from quorum.cli.main import run; run()"


@pytest.mark.parametrize(
    ("module", "command"),
    [
        ("duckdb", ("data", "sql", "select 1", "--run", "tests/golden/session")),
        ("confluent_kafka", ("status", "--once")),
        ("ccxt", ("data", "download", "ohlcv", "--exchange=kraken", "--symbol=BTC/USD", "--since=2024-01-01")),
    ],
)
@pytest.mark.slow
def test_a_missing_package_is_reported_with_the_extra_to_install(
    module: str, command: tuple[str, ...], tmp_path: Path
) -> None:
    into = ("--into", str(tmp_path)) if "download" in command else ()
    line = [sys.executable, "-c", RUN.format(module=module), *command, *into]
    result = subprocess.run(line, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 2
    install = f'{sys.executable} -m pip install -e "{ROOT}[{EXTRA_OF[module]}]"'
    own = f"there is no book in {books_folder()}, and for books on Kafka, " if "status" in command else ""
    assert result.stderr == f"quorum: {own}{module} is not installed; run {install}\n"


@pytest.mark.parametrize("command", [("ask", "BTC", "NVDA"), ("new", "a.yaml", "--ticker=BTC", "--ticker=NVDA")])
@pytest.mark.parametrize(("module", "alpaca_key"), [("yfinance", ""), ("alpaca", "key")])
def test_a_missing_source_of_stock_prices_is_named_with_the_missing_key_before_any_work(
    command: tuple[str, ...], module: str, alpaca_key: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.delenv("ANTHROPIC_API_KEY", raising=False)
    for name in ALPACA_KEYS:
        monkeypatch.setenv(name, alpaca_key)

    result = quorum(*command, "--model", "anthropic:claude-haiku-4-5")
    assert result.code == 2
    assert "ANTHROPIC_API_KEY" in result.err
    assert f"{module} is not installed" in result.err
    assert not any(tmp_path.iterdir())


def test_coins_and_mistyped_tickers_need_no_source_of_stock_prices() -> None:
    assert modules_of_tickers(["BTC", "SOL/USDT@okx", "no ticker"]) == []


def test_core_dependencies_contain_no_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    core = {re.split("[>=]", each)[0].replace("-", "_").lower() for each in project["dependencies"]}
    assert core.isdisjoint(EXTRA_OF)


@pytest.mark.parametrize(
    ("settings", "installer"),
    [("home = /usr\nuv = 0.9.0\n", "uv pip install --python {}"), ("home = /usr\n", "pip --python {} install")],
)
def test_an_environment_without_pip_gets_a_command_of_another_installer(
    settings: str, installer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "pyvenv.cfg").write_text(settings)
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr(sys, "executable", "/my tools/python")
    monkeypatch.setitem(sys.modules, "pip", None)
    assert install_command("pandas") == installer.format('"/my tools/python"') + " pandas"


def advice_for(origin, extra, monkeypatch):
    """Return the arguments of `pip install` for a Quorum that was installed from this origin."""
    read_text = PathDistribution.read_text
    recorded = origin and json.dumps(origin)
    monkeypatch.setattr(
        PathDistribution, "read_text", lambda self, name: recorded if "direct_url" in name else read_text(self, name)
    )
    return shlex.split(not_installed("ccxt", extra).partition(" pip install ")[2])


def test_an_extra_comes_from_the_clone_or_the_commit_that_was_installed(tmp_path, monkeypatch):
    clone = tmp_path / "my clone"
    clone.mkdir()
    assert advice_for({"url": clone.as_uri(), "dir_info": {}}, "live", monkeypatch) == [f"{clone}[live]"]
    from_git = {"url": "https://git.example/quorum", "vcs_info": {"vcs": "git", "commit_id": "abc"}}
    assert advice_for(from_git, "live", monkeypatch) == ["quorum-trading[live] @ git+https://git.example/quorum@abc"]
    local = from_git | {"url": "file:///src/quorum"}
    assert advice_for(local, "live", monkeypatch) == ["quorum-trading[live] @ git+file://localhost/src/quorum@abc"]


@pytest.mark.parametrize("origin", [None, {"url": "file:///a/deleted/clone", "dir_info": {}}])
def test_without_its_origin_an_extra_is_spelled_out_as_libraries(origin, monkeypatch):
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["optional-dependencies"]
    advice = advice_for(origin, "models", monkeypatch)
    assert len(advice) == len(extras["models"]) - 1 + len(extras["live"])
    assert set(extras["live"]) < set(advice)
    assert "quorum" not in " ".join(advice)


def test_no_page_installs_quorum_by_its_name_alone():
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md"), *(ROOT / "examples").glob("*.*")]
    by_name = re.compile(rb"quorum-trading\[[a-z,]+\](?! @)")
    assert [page.name for page in pages if by_name.search(page.read_bytes())] == []


def test_a_strategy_that_imports_a_missing_library_is_told_where_to_install_it(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text("import no_such_library\n")
    assert install_command("ITS_PACKAGE") in quorum("strategy", "check", tmp_path / "mine.py").err


def test_the_guide_lists_every_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    rows = re.findall(r"^\| (`.*?) \|", (ROOT / "docs/index.md").read_text("utf-8"), re.MULTILINE)
    assert set(re.findall(r"\w+", " ".join(rows))) == project["optional-dependencies"].keys()
