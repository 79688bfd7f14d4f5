"""Imports have no cycle and use only declared dependencies. `make lint` checks the layers, with import-linter."""

import re
import sys
import tomllib
from collections.abc import Sequence
from functools import cache
from graphlib import CycleError, TopologicalSorter
from importlib.metadata import packages_distributions

import pytest

from tests.support.architecture.tree import ROOT, Source, imports, linked, packages, parse, sources

PACKAGES = packages()
UNSHIPPED = frozenset({"tests", "benchmarks", "examples"})


def undeclared_imports(source: Source, declared: frozenset[str]) -> list[str]:
    """Return imports of third-party packages that are not in `declared`, a set of import names."""
    known = declared | {"quorum"} | UNSHIPPED | sys.stdlib_module_names
    return [
        f"{source.path}:{line}: {name} is not among the dependencies in pyproject.toml"
        for line, name in imports(source)
        if name.split(".")[0] not in known
    ]


@cache
def declared_modules() -> frozenset[str]:
    """Return the import names of all dependencies. Extras may not be installed, so their own names are included."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    extras = {re.split(r"[>\[]", name)[0] for extra in project["optional-dependencies"].values() for name in extra}
    wanted = {re.split("[>=]", each)[0].lower() for each in project["dependencies"]} | {name.lower() for name in extras}
    return frozenset(
        module
        for module, distributions in packages_distributions().items()
        if not wanted.isdisjoint(distribution.lower() for distribution in distributions)
    ).union(name.removesuffix("-py") for name in extras)


def test_every_package_is_assigned_to_a_layer() -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["importlinter"]["contracts"]
    layered = {name for layer in contracts[0]["layers"] for name in re.split(" [|:] ", layer)}
    lake = {f"lake.{path.parent.name}" for path in (ROOT / "quorum" / "lake").glob("*/__init__.py")}
    assert layered == {folder.removeprefix("quorum/") for folder in PACKAGES} - {"lake"} | lake


def test_every_third_party_import_is_declared() -> None:
    declared = declared_modules()
    found = [source for package in PACKAGES for source in sources(package)]
    assert [violation for source in found for violation in undeclared_imports(source, declared)] == []


def test_modules_have_no_import_cycle() -> None:
    found = [source for package in PACKAGES for source in sources(package)]
    TopologicalSorter(dependencies(found)).prepare()


def test_folders_have_no_import_cycle() -> None:
    """A folder and those inside it count as one."""
    found = [source for package in PACKAGES for source in sources(package)]
    folders: dict[str, set[str]] = {}
    for module, others in dependencies(found).items():
        folder = module.rpartition(".")[0]
        beside = {other.rpartition(".")[0] for other in others}
        folders.setdefault(folder, set()).update(
            other
            for other in beside
            if not f"{other}.".startswith(f"{folder}.") and not f"{folder}.".startswith(f"{other}.")
        )
    TopologicalSorter(folders).prepare()


def test_detects_an_import_cycle() -> None:
    planted = [parse("from quorum.agents.b import f", "agents/a.py"), parse("import quorum.agents.a", "agents/b.py")]
    with pytest.raises(CycleError, match=r"quorum\.agents\.a"):
        TopologicalSorter(dependencies(planted)).prepare()


def dependencies(found: Sequence[Source]) -> dict[str, set[str]]:
    """Return, for each module, the other modules that it imports anywhere in the file."""
    modules = {
        f"quorum.{source.path.removeprefix('quorum/').removesuffix('.py').replace('/', '.')}": source
        for source in found
    }
    return {
        module: {
            other
            for _, name in imports(source)
            for other in (name, name.rpartition(".")[0])
            if other in modules and other != module
        }
        for module, source in modules.items()
    }


@pytest.mark.slow
@pytest.mark.parametrize("folder", [*PACKAGES, *sorted(UNSHIPPED), "deploy"])
def test_packages_are_imported_only_through_quorum(folder: str) -> None:
    """Importing `agents` instead of `quorum.agents` would work in tests, but load every module a second time."""
    found = [f"{source.path}:{line}" for source in sources(folder) for line, name in imports(source) if is_bare(name)]
    assert found == []


def is_bare(name: str) -> bool:
    return name.split(".", maxsplit=1)[0] in linked()


def test_detects_an_undeclared_import() -> None:
    declared = declared_modules()
    assert "yaml" in declared
    assert "vaderSentiment" in declared
    source = parse("import click\nimport numpy.typing\nimport json\nfrom pytest import skip", "replay/x.py")
    assert [violation.partition(" is")[0] for violation in undeclared_imports(source, declared)] == [
        "replay/x.py:1: click",
        "replay/x.py:4: pytest.skip",
    ]


def borrowed_helpers(source: Source) -> list[str]:
    """Return a test's imports from other tests, or from a benchmark unless it tests that."""
    forbidden = ("tests.",) if source.path.startswith("tests/benchmarks/") else ("tests.", "benchmarks.")
    names = ((line, name) for line, name in imports(source) if not name.startswith("tests.support."))
    return [f"{source.path}:{line}: move {name} to tests/support" for line, name in names if name.startswith(forbidden)]


@pytest.mark.slow
def test_tests_share_only_what_is_in_the_support_package() -> None:
    assert [found for source in sources("tests") for found in borrowed_helpers(source)] == []
    elsewhere = (source.path for source in sources("tests") if not source.path.startswith("tests/support/"))
    assert [path for path in elsewhere if not re.search(r"/(test_\w+|conftest)\.py$", path)] == []


@pytest.mark.parametrize("text", ["from tests.agents.risk.test_risk import x", "from benchmarks import speed"])
def test_a_borrowed_helper_is_found(text: str) -> None:
    assert borrowed_helpers(parse(text, "tests/cli/test_planted.py"))
