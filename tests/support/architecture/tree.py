"""Syntax trees of the project's source, for tests that inspect code instead of running it."""

import ast
import gc
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]


@dataclass(frozen=True)
class Source:
    """One Python file: its path relative to the project's root, its text and its tree."""

    path: str
    text: str
    tree: ast.Module

    @cached_property
    def statements(self) -> list[ast.AST]:
        """The statements at every depth, which are a tenth of the nodes that `ast.walk` visits."""
        found: list[ast.AST] = [self.tree]
        for node in found:
            for block in ("body", "handlers", "orelse", "finalbody", "cases"):
                found += getattr(node, block, ())
        return found


def parse(text: str, path: str = "planted.py") -> Source:
    """Parse a source from a string, for example one with a planted violation."""
    return Source(path, text, ast.parse(text, path))


def packages() -> list[str]:
    """Return the folder of each package in `quorum`, relative to the project's root."""
    names = sorted(path.parent.name for path in (ROOT / "quorum").glob("*/__init__.py"))
    return [name if name in linked() else f"quorum/{name}" for name in names]


def linked() -> list[str]:
    """Return the packages in `quorum` that are links to the folders beside it."""
    return sorted(path.name for path in (ROOT / "quorum").iterdir() if path.is_symlink())


@cache
def sources(folder: str) -> tuple[Source, ...]:
    """Parse every Python file below a folder of the project's root, sorted by path."""
    paths = sorted((ROOT / folder).rglob("*.py"))
    gc.disable()  # searching the growing trees for garbage would take longer than parsing them
    try:
        return tuple(parse(path.read_text("utf-8"), str(path.relative_to(ROOT))) for path in paths)
    finally:
        gc.freeze()
        gc.enable()


def imports(source: Source) -> Iterator[tuple[int, str]]:
    """Yield the line and dotted name of every import in a source; `from a import b` gives `a.b`."""
    folder = source.path.split("/")[:-1]
    package = ["quorum", *folder] if folder and folder[0] in linked() else folder
    for node in source.statements:
        if isinstance(node, ast.Import):
            for name in node.names:
                yield node.lineno, name.name
        elif isinstance(node, ast.ImportFrom):
            base = package[: len(package) - node.level + 1] if node.level else []
            module = ".".join([*base, *([node.module] if node.module else [])])
            for name in node.names:
                yield node.lineno, f"{module}.{name.name}"


def tracked_files() -> list[Path]:
    """Return the existing files that git tracks; skip the test outside a checkout."""
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=False)
    if listed.returncode != 0:
        pytest.skip("not a git checkout: there is no list of tracked files to read")
    return [ROOT / name for name in listed.stdout.split("\0") if name and (ROOT / name).is_file()]
