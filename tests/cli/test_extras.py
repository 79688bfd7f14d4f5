"""Commands that need an optional dependency name the extra that installs it."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from quorum.connectors.extras import EXTRA_OF, install_command
from quorum.connectors.files.user_folders import books_folder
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
    install = f'{sys.executable} -m pip install "quorum-trading[{EXTRA_OF[module]}]"'
    own = f"there is no book in {books_folder()}, and for books on Kafka, " if "status" in command else ""
    assert result.stderr == f"quorum: {own}{module} is not installed; run {install}\n"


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


def test_a_strategy_that_imports_a_missing_library_is_told_where_to_install_it(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text("import no_such_library\n")
    assert install_command("ITS_PACKAGE") in quorum("strategy", "check", tmp_path / "mine.py").err


def test_the_guide_lists_every_extra() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    rows = re.findall(r"^\| (`.*?) \|", (ROOT / "docs/guides/install.md").read_text("utf-8"), re.MULTILINE)
    assert set(re.findall(r"\w+", " ".join(rows))) == project["optional-dependencies"].keys()
