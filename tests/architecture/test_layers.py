"""Imports follow the layers, use only declared dependencies, and never reach code that is not shipped."""

from __future__ import annotations

import re
import sys
import tomllib
from collections.abc import Sequence
from functools import cache
from graphlib import CycleError, TopologicalSorter
from importlib.metadata import packages_distributions

import pytest

from tests.architecture.tree import ROOT, Source, imports, packages, parse, sources

MAY_IMPORT = {
    "schemas": frozenset("".split()),
    "agents": frozenset("schemas".split()),
    "connectors": frozenset("schemas".split()),
    "strategies": frozenset("schemas agents connectors".split()),
    "storage": frozenset("schemas agents connectors strategies".split()),
    "reports": frozenset("schemas agents connectors strategies storage".split()),
    "replay": frozenset("schemas agents connectors strategies storage reports".split()),
    "research": frozenset("schemas agents connectors strategies storage reports replay".split()),
    "streams": frozenset("schemas agents connectors strategies storage reports replay".split()),
    "api": frozenset("schemas agents connectors strategies storage reports replay streams".split()),
    "testkit": frozenset("schemas agents connectors strategies storage reports replay streams cli".split()),
    "cli": frozenset(
        "schemas agents connectors strategies storage reports replay research streams api testkit".split()
    ),
}
"""The layers: for each package, the other packages of the project that it may import."""

UNSHIPPED = frozenset({"tests", "benchmarks", "examples"})


def layer_violations(source: Source) -> list[str]:
    package = source.path.split("/", maxsplit=1)[0]
    wrong = {f"quorum.{name}" for name in MAY_IMPORT.keys() - MAY_IMPORT[package] - {package}} | UNSHIPPED
    return [
        f"{source.path}:{line}: {package} may not import {name}"
        for line, name in imports(source)
        if not wrong.isdisjoint((name.split(".")[0], ".".join(name.split(".")[:2])))
    ]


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
    wanted = {each.partition(">")[0].lower() for each in project["dependencies"]} | {name.lower() for name in extras}
    return frozenset(
        module
        for module, distributions in packages_distributions().items()
        if not wanted.isdisjoint(distribution.lower() for distribution in distributions)
    ).union(extras)


def test_every_package_is_assigned_to_a_layer() -> None:
    assert packages() == sorted(MAY_IMPORT)


@pytest.mark.parametrize("package", MAY_IMPORT)
def test_packages_import_only_from_their_allowed_layers(package: str) -> None:
    found = sources(package)
    assert found
    assert [violation for source in found for violation in layer_violations(source)] == []


def test_every_third_party_import_is_declared() -> None:
    declared = declared_modules()
    found = [source for package in MAY_IMPORT for source in sources(package)]
    assert [violation for source in found for violation in undeclared_imports(source, declared)] == []


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("schemas/x.py", "import quorum.agents"),
        ("schemas/x.py", "from quorum.agents.core import Agent"),
        ("agents/x.py", "def f():\n    from quorum.storage.archive import merge"),
        ("agents/x.py", "import quorum.connectors.models as m"),
        ("agents/x.py", "try: pass\nexcept E:\n    match x:\n        case 1: import quorum.cli"),
        ("agents/x.py", "try: pass\nfinally:\n    if x: pass\n    else: import quorum.cli"),
        ("connectors/x.py", "from quorum.agents import pipeline"),
        ("replay/x.py", "from quorum import streams"),
        ("replay/x.py", "from quorum.cli import main"),
        ("streams/x.py", "import quorum.cli.main"),
        ("cli/x.py", "from examples import market"),
        ("replay/x.py", "from tests.conftest import SHARED_DATA"),
    ],
)
def test_detects_an_import_that_breaks_the_layers(path: str, text: str) -> None:
    assert len(layer_violations(parse(text, path))) == 1


@pytest.mark.parametrize(
    ("path", "text"),
    [
        (
            "agents/x.py",
            "from quorum.schemas.base import Event\nfrom quorum.agents.frame import Frame\nfrom . import frame",
        ),
        ("replay/x.py", "from quorum import agents, connectors, schemas\nimport numpy"),
        ("cli/x.py", "from quorum import replay, streams"),
    ],
)
def test_allows_imports_that_follow_the_layers(path: str, text: str) -> None:
    assert layer_violations(parse(text, path)) == []


def test_modules_have_no_import_cycle() -> None:
    found = [source for package in MAY_IMPORT for source in sources(package)]
    TopologicalSorter(dependencies(found)).prepare()


def test_folders_have_no_import_cycle() -> None:
    """A folder and those inside it count as one."""
    found = [source for package in MAY_IMPORT for source in sources(package)]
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
    modules = {f"quorum.{source.path.removesuffix('.py').replace('/', '.')}": source for source in found}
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
@pytest.mark.parametrize("folder", [*MAY_IMPORT, *sorted(UNSHIPPED), "deploy"])
def test_packages_are_imported_only_through_quorum(folder: str) -> None:
    """Importing `agents` instead of `quorum.agents` would work in tests, but load every module a second time."""
    found = [f"{source.path}:{line}" for source in sources(folder) for line, name in imports(source) if is_bare(name)]
    assert found == []


def is_bare(name: str) -> bool:
    return name.split(".", maxsplit=1)[0] in MAY_IMPORT


def test_detects_an_undeclared_import() -> None:
    declared = declared_modules()
    assert "yaml" in declared
    assert "vaderSentiment" in declared
    source = parse("import click\nimport numpy.typing\nimport json\nfrom pytest import skip", "replay/x.py")
    assert [violation.partition(" is")[0] for violation in undeclared_imports(source, declared)] == [
        "replay/x.py:1: click",
        "replay/x.py:4: pytest.skip",
    ]
