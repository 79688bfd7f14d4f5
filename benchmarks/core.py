"""Measure how coupled, how large and how fast the core is, in this checkout and beside another.

    git worktree add ../old COMMIT
    python -m benchmarks.core --against ../old

`benchmarks.core_probe` runs each checkout's own code in a process of its own, taking turns. Times are processor time,
the best of all rounds. The first run in a checkout also compiles its kernels.
"""

from __future__ import annotations

import argparse
import ast
import json
import os
import subprocess
import sys
from collections import defaultdict
from graphlib import TopologicalSorter
from pathlib import Path

from rich.console import Console
from rich.table import Table

ROOT = Path(__file__).parents[1]
ROWS = {
    "references": "references between agents",
    "files": "files from a bar to its order",
    "calls": "calls from a bar to its order",
    "part_levels": "import levels inside agents/, by top-level part",
    "module_levels": "  by module",
    "agent_lines": "lines in agents/",
    "product_lines": "lines of the product",
    "reversal_us": "a logged reversal, µs",
    "trade_us": "a trade with stop, target and votes, µs",
    "few_us": "one instrument's order among 3 instruments, µs",
    "many_us": "  among 1,000",
    "scaling": "  1,000 against 3",
}
Graph = dict[str, set[str]]
Figures = dict[str, float | None]
"""By the keys of ROWS. None if the checkout refuses the book."""


def imports_in(folder: Path) -> Graph:
    """Return the modules of `agents/` that each of its modules imports, named relative to it."""
    paths = {".".join(path.relative_to(folder).with_suffix("").parts): path for path in folder.rglob("*.py")}
    paths = {name.removesuffix(".__init__"): path for name, path in paths.items()}
    graph: Graph = {name: set() for name in paths}
    for name, path in paths.items():
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.ImportFrom) and f"{node.module}.".startswith("quorum.agents."):
                for alias in node.names:
                    full = f"{node.module}.{alias.name}".removeprefix("quorum.agents.")
                    graph[name] |= {full if full in paths else full.rpartition(".")[0]} & paths.keys()
    return graph


def by_part(modules: Graph) -> Graph:
    """Return the imports between the top-level files and folders."""
    parts: Graph = defaultdict(set)
    for name, imported in modules.items():
        parts[name.partition(".")[0]] |= {each.partition(".")[0] for each in imported}
    return dict(parts)


def levels(graph: Graph) -> int:
    """Return the length of the longest chain of imports. A cycle counts with all its members, so it hides no level."""

    def reach(start: str) -> set[str]:
        found = [start]
        for name in found:
            found += graph[name].difference(found)
        return set(found)

    reached = {name: reach(name) for name in graph}
    cycle = {name: frozenset(other for other in reached[name] if name in reached[other]) for name in graph}
    below = {each: {cycle[other] for name in each for other in graph[name]} - {each} for each in cycle.values()}
    depth: dict[frozenset[str], int] = {}
    for each in TopologicalSorter(below).static_order():
        depth[each] = len(each) + max((depth[other] for other in below[each]), default=0)
    return max(depth.values())


def _lines(folder: Path) -> int:
    return sum(path.read_bytes().count(b"\n") for path in folder.rglob("*.py"))


def sizes(checkout: Path) -> Figures:
    """Return the figures that the source alone gives."""
    modules, package = imports_in(checkout / "agents"), checkout / "quorum"
    linked = [path.resolve() for path in package.iterdir() if path.is_symlink()]
    return {
        "part_levels": levels(by_part(modules)),
        "module_levels": levels(modules),
        "agent_lines": _lines(checkout / "agents"),
        "product_lines": sum(map(_lines, (package, *linked))),
    }


def probe(checkout: Path) -> Figures:
    """Return the figures that come from running a checkout's code."""
    command = [sys.executable, "-P", str(Path(__file__).with_name("core_probe.py"))]
    environment = os.environ | {"PYTHONPATH": str(checkout), "QUORUM_KERNELS": "compiled"}
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False)  # noqa: S603
    if done.returncode:
        raise SystemExit(f"The code in {checkout} could not be measured; its error is above.")
    figures: Figures = json.loads(done.stdout)
    return figures


def measure(checkouts: list[Path], rounds: int) -> list[Figures]:
    """Return the figures of each checkout."""
    results = [sizes(checkout) for checkout in checkouts]
    for _ in range(rounds):
        for checkout, best in zip(checkouts, results, strict=True):
            for name, value in probe(checkout).items():
                best[name] = None if value is None else min(value, best.get(name) or value)
    for best in results:
        many, few = best["many_us"], best["few_us"]
        best["scaling"] = None if many is None or few is None else many / few
    return results


def _shown(value: float | None) -> str:
    if value is None:
        return "refused"
    return f"{value:,.0f}" if isinstance(value, int) or value >= 10 else f"{value:.2f}"  # noqa: PLR2004


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("checkout", nargs="?", type=Path, default=ROOT, help="checkout to measure (default: this one)")
    parser.add_argument("--against", type=Path, metavar="PATH", help="older checkout to compare it with")
    parser.add_argument("--rounds", type=int, choices=range(1, 10), default=3, metavar="N", help="default: 3")
    options = parser.parse_args()
    checkouts = [path.resolve() for path in (options.against, options.checkout) if path]
    for checkout in checkouts:
        if not (checkout / "quorum" / "agents").is_dir():
            parser.error(f"{checkout} is not a checkout of Quorum; create one with `git worktree add`")
    results = measure(checkouts, options.rounds)
    table = Table("")
    for name in [checkout.name for checkout in checkouts] + ["ratio"] * bool(options.against):
        table.add_column(name, justify="right")
    for name, title in ROWS.items():
        values = [figures[name] for figures in results]
        old, new = values[0], values[-1]
        ratio = f"{new / old:.2f}" if old and new is not None else ""
        table.add_row(title, *map(_shown, values), *[ratio] * bool(options.against))
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
