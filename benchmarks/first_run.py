"""Measure how long a new user waits: the first and the second demo and replay after an install into a fresh clone.

    python -m benchmarks.first_run [COMMIT]

Times are processor seconds, user and system, of a command and all its children. The install takes about a minute.
"""

from __future__ import annotations

import argparse
import os
import resource
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[1]
REPLAY = (".venv/bin/quorum", "replay", "examples/btc.yaml")
COMMANDS: dict[str, list[tuple[str, ...]]] = {
    "install": [("make", ".venv/.core")],
    "make demo": [("make", "demo")] * 2,
    "quorum replay": [REPLAY] * 2,
}


def run(command: tuple[str, ...], clone: Path, **variables: str) -> tuple[float, str]:
    """Run a command as a user without settings or caches, and return its processor time and its standard error."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("NUMBA_", "PYTHON", "QUORUM_"))}
    own = {f"XDG_{name}_HOME": str(clone.parent / name) for name in ("CACHE", "STATE")}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    ended = subprocess.run(  # noqa: S603 - our own commands
        command, cwd=clone, env=kept | own | variables, capture_output=True, text=True, check=False
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if ended.returncode:
        sys.exit(f"{' '.join(command)} failed:\n{ended.stderr}")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, ended.stderr


def main() -> None:
    """Print the times, and the number of Quorum's modules that the replay imports."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", nargs="?", default="HEAD")
    commit = parser.parse_args().commit
    with TemporaryDirectory() as folder:
        clone = Path(folder) / "quorum"
        run(("git", "clone", "--quiet", str(ROOT), str(clone)), Path(folder))
        run(("git", "checkout", "--quiet", commit), clone)
        for name, commands in COMMANDS.items():
            print(f"{name:<14}", ", then ".join(f"{run(each, clone)[0]:.1f} s" for each in commands), flush=True)
        _, imports = run(REPLAY, clone, PYTHONVERBOSE="1")
        print("modules       ", sum(line.startswith("import 'quorum") for line in imports.splitlines()))


if __name__ == "__main__":
    main()
