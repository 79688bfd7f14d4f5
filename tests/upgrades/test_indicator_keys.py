"""An indicator keeps its saved state when its code is moved or renamed.

A snapshot stores each indicator under a key, and a restore skips the keys that it does not know.
"""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorum.series.define import Definition
from tests.support.architecture.tree import ROOT
from tests.support.upgrades.indicator_keys import built_in_keys, built_in_series, graph_of

STORED_KEYS = json.loads((ROOT / "tests" / "golden" / "indicator_keys.json").read_text("utf-8"))
BUILT_IN = {
    value
    for name, module in list(sys.modules.items())
    if name.startswith(("quorum.indicators.", "quorum.series."))
    for value in vars(module).values()
    if isinstance(value, Definition) and value.role == "indicator"
}


def test_no_key_of_a_built_in_indicator_has_changed() -> None:
    assert built_in_keys() == STORED_KEYS, 'see "Stay compatible" in CONTRIBUTING.md'


def test_every_built_in_indicator_states_a_stored_name_of_its_own() -> None:
    assert [definition.name for definition in BUILT_IN if not definition.stored_as] == [], "use @built_in"
    assert len({definition.stored_as for definition in BUILT_IN}) == len(BUILT_IN)


def test_the_stored_keys_cover_every_built_in_indicator() -> None:
    covered = {node.function for series in built_in_series().values() for node in graph_of(series).nodes}
    assert covered - {None} == {definition.function for definition in BUILT_IN}


def keys_after_a_move(folder: Path, *, states_name: bool) -> dict[str, str]:
    """Return the keys in a copy of the code in which the RSI has another module and another function name."""
    for package in "indicators", "series", "market", "schemas":
        shutil.copytree(ROOT / "quorum" / package, folder / "quorum" / package)
    (folder / "quorum" / "__init__.py").touch()
    indicators = folder / "quorum" / "indicators"
    moved = (indicators / "momentum.py").rename(indicators / "oscillators.py")
    for path in indicators.glob("*.py"):
        source = path.read_text("utf-8")
        path.write_text(source.replace("indicators.momentum import", "indicators.oscillators import"), "utf-8")

    source = moved.read_text("utf-8")
    assert "def _strength(" in source
    source = source.replace("_strength(", "_relative_strength(")
    if not states_name:
        source = source.replace("quorum.indicators.momentum._strength", "")
    moved.write_text(source, "utf-8")

    script = ROOT / "tests" / "support" / "upgrades" / "indicator_keys.py"
    environment = os.environ | {"PYTHONPATH": str(folder)}
    return json.loads(subprocess.check_output([sys.executable, "-P", script], env=environment))


@pytest.mark.slow
def test_a_built_in_indicator_keeps_its_key_when_it_is_moved_and_renamed(tmp_path: Path) -> None:
    assert keys_after_a_move(tmp_path, states_name=True) == STORED_KEYS


@pytest.mark.slow
def test_the_same_move_without_a_stored_name_is_caught(tmp_path: Path) -> None:
    keys = keys_after_a_move(tmp_path, states_name=False)
    assert {name for name in keys if keys[name] != STORED_KEYS[name]} == {"rsi", "stoch_rsi"}
