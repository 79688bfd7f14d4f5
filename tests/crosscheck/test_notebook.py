"""The example notebook runs in a real kernel. It needs pandas and quantstats, which only this environment has."""

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.support.cli.commands import EXAMPLES
from tests.support.research.programs import python

pytest.importorskip("quantstats", reason="it is installed by `make crosscheck`")
EXECUTE = """
import json, nbclient, nbformat
from traitlets.config import Config
sockets = Config({"KernelManager": {"transport": "ipc"}})  # another test could take a TCP port first
notebook = nbformat.read("notebook.ipynb", 4)
nbformat.validate(notebook)
print(json.dumps(nbclient.execute(notebook, config=sockets, startup_timeout=900, iopub_timeout=900)))
"""


@pytest.mark.slow
def test_the_notebook_runs_and_shows_progress_tables_and_charts(tmp_path: Path) -> None:
    shutil.copy(EXAMPLES / "notebook.ipynb", tmp_path)
    cells = json.loads(python(tmp_path, "-c", EXECUTE).splitlines()[-1])["cells"]
    outputs = [output for cell in cells for output in cell.get("outputs", ())]
    printed = "".join(one.get("text", "") for one in outputs)
    shown = [one.get("data", {}) for one in outputs]
    html, text = ("".join(one.get(kind, "") for one in shown) for kind in ("text/html", "text/plain"))
    assert re.search(r"\r2023-12-\d\d .* 100% .* events/s", printed)
    assert re.search(r"\r\d+ of \d+ backtests .* 100%", printed)
    assert "ipywidgets" not in printed
    assert re.search("bargain.*ahead", printed)
    assert re.search(r"quantstats +(-?\d\.\d+)\nQuorum +\1\n", text)
    assert {"net_pnl", "change_pct", "BONDS", "benchmark"} <= set(re.findall(r"<th>(\w+)</th>", html))
    assert html.count('aria-label="Return and drawdown"') == 2
    assert sum("application/vnd.plotly.v1+json" in one for one in shown) == 2
