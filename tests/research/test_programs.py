"""The Python API works in a fresh interpreter: in any order of imports, in a plain script, and in a notebook."""

from __future__ import annotations

import ast
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import quorum
from tests.cli.commands import EXAMPLES, ROOT


def python(folder: Path, *args: str) -> str:
    """Run Python in a folder, without the user's own Jupyter kernels and settings, and return what it prints."""
    own = dict.fromkeys(("JUPYTER_DATA_DIR", "JUPYTER_CONFIG_DIR", "IPYTHONDIR"), str(folder))
    ended = subprocess.run(
        [sys.executable, *args], cwd=folder, env=os.environ | own, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


@pytest.mark.slow
def test_importing_quorum_loads_nothing_else(tmp_path: Path) -> None:
    probe = "import sys; old = set(sys.modules); import quorum; print(*sys.modules.keys() - old)"
    loaded = python(tmp_path, "-c", probe).split()
    assert [name for name in loaded if name.partition(".")[0] not in sys.stdlib_module_names] == ["quorum"]


def test_type_checkers_see_the_names_that_exist() -> None:
    tree = ast.parse((ROOT / "quorum" / "__init__.py").read_text())
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    assert {name.asname: node.module for node in imports for name in node.names if name.asname} == quorum._MODULES
    assert all(hasattr(quorum, name) for name in dir(quorum))


@pytest.mark.slow
@pytest.mark.parametrize("order", [1, -1])
def test_replay_is_a_function_and_a_package_in_any_order(order: int, tmp_path: Path) -> None:
    imports = ["from quorum import replay", "from quorum.replay.run import Run"][::order]
    checks = [
        "import inspect, quorum",
        "assert replay is quorum.replay and callable(replay) and replay.run.Run is Run",
        "print(inspect.signature(replay), inspect.getdoc(replay))",
    ]
    assert re.match(r"\(book: .* Backtest a book", python(tmp_path, "-c", "\n".join(imports + checks)))


@pytest.mark.nightly
def test_the_documentation_runs_once_as_a_script_without_a_main_guard(tmp_path: Path) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs" / "python.md").read_text("utf-8"), re.DOTALL)
    assert any("quorum.sweep(" in block for block in blocks)
    (tmp_path / "examples").symlink_to(EXAMPLES)
    (tmp_path / "script.py").write_text("\n".join(["print('script started')", *blocks]))
    assert python(tmp_path, "script.py").count("script started") == 1


EXECUTE = """
import json, nbclient, nbformat
from traitlets.config import Config
sockets = Config({"KernelManager": {"transport": "ipc"}})  # another test could take a TCP port first
notebook = nbformat.read("notebook.ipynb", 4)
nbformat.validate(notebook)
print(json.dumps(nbclient.execute(notebook, config=sockets, startup_timeout=900, iopub_timeout=900)))
"""


@pytest.mark.nightly
def test_the_notebook_runs_and_shows_progress_tables_and_charts(tmp_path: Path) -> None:
    for name in ("notebook.ipynb", "btc.yaml"):
        shutil.copy(EXAMPLES / name, tmp_path)
    shutil.copytree(EXAMPLES / "archive", tmp_path / "archive")
    cells = json.loads(python(tmp_path, "-c", EXECUTE).splitlines()[-1])["cells"]
    outputs = [output for cell in cells for output in cell.get("outputs", ())]
    printed, shown = "".join(one.get("text", "") for one in outputs), [one.get("data", {}) for one in outputs]
    assert re.search(r"\r2024-01-\d\d .* 100% .* events/s", printed)
    assert re.search(r"\rsettings .* 100%", printed)
    assert "ipywidgets" not in printed
    assert any("<th>net_pnl</th>" in one.get("text/html", "") for one in shown)
    assert sum("application/vnd.plotly.v1+json" in one for one in shown) == 3
