"""The wheel: one top-level package, complete, and free of conflicts with other packages."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel from a copy of the source and unpack it beside a foreign package named `agents`."""
    source, site = tmp_path_factory.mktemp("source"), tmp_path_factory.mktemp("site")
    shutil.copytree(ROOT / "quorum", source / "quorum", ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "LICENSE", "NOTICE"):
        shutil.copy(ROOT / name, source)
    build = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation", "--no-index"]
    subprocess.run([*build, "--wheel-dir", str(source / "dist"), str(source)], check=True)
    (wheel,) = (source / "dist").glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(site)
    (site / "agents").mkdir()
    (site / "agents" / "__init__.py").write_text("raise ImportError('not the agents that you want')\n", "utf-8")
    return site


def test_the_wheel_installs_only_the_quorum_package(site: Path) -> None:
    assert {path.name for path in site.iterdir() if path.suffix != ".dist-info"} == {"agents", "quorum"}


def test_the_wheel_contains_every_tracked_package_file(site: Path) -> None:
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=False)
    if listed.returncode != 0:
        pytest.skip("not a git checkout: there is no list of tracked files")
    folders = {path.name for path in (ROOT / "quorum").iterdir() if path.is_symlink()}
    shipped = [name for name in listed.stdout.split("\0") if name.partition("/")[0] in folders]
    assert shipped
    assert [name for name in shipped if not (site / "quorum" / name).is_file()] == []


def test_the_installed_package_works_beside_a_foreign_agents_package(site: Path, tmp_path: Path) -> None:
    shutil.copytree(ROOT / "examples", tmp_path / "examples")
    command = [sys.executable, "-m", "quorum.cli", "replay", "examples/btc.yaml", "--to", "2024-01-02", "--out", "run"]
    environment = os.environ | {"PYTHONPATH": str(site), "QUORUM_KERNELS": "interpreted"}  # compiling takes a minute
    ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    assert (tmp_path / "run" / "report.html").is_file()
