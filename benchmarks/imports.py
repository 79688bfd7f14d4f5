"""Measures `quorum import`: `python -m benchmarks.imports [FOLDER]`.

Prints how many of the files below a folder import without options, and the processor time for 500 files of daily bars.
That their values are right is for tests/connectors/importers/test_formats.py to show.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from quorum.connectors.importers.run import files_below, import_files
from quorum.connectors.importers.settings import Settings, UntoldError
from quorum.schemas.errors import ArchiveError


def outcome(path: Path, root: Path) -> str:
    """Return what happens to a file."""
    try:
        list(import_files([path], root, Settings(), dry=True))
    except ArchiveError as error:
        print(error)
        return "asked" if isinstance(error, UntoldError) else "refused"
    return "imported"


def main() -> None:
    """Print the counts and the time."""
    with TemporaryDirectory() as name:
        folder, random = Path(name), np.random.default_rng(0)
        for given in sys.argv[1:]:
            print(dict(Counter(outcome(path, folder) for path in files_below(Path(given))[0])))
        days = np.busday_offset("2019-01-02", np.arange(1_260), "forward").tolist()
        for n in range(500):
            bars = zip(days, (100 * np.exp(random.normal(0, 0.01, len(days)).cumsum())).tolist(), strict=True)
            lines = "".join(f"{day},{p:.2f},{p + 1:.2f},{p - 1:.2f},{p:.2f},{p:.6f},1000\n" for day, p in bars)
            (folder / f"S{n}.csv").write_text(f"Date,Open,High,Low,Close,Adj Close,Volume\n{lines}")
        command = [sys.executable, "-m", "quorum.cli", "import", name, "--into", f"{name}/archive"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)  # noqa: S603
        used, files = os.times(), len(list(folder.rglob("*.parquet")))
        print(f"500 files of 1,260 days: {used.children_user + used.children_system:.1f} s, {files} Parquet files")


if __name__ == "__main__":
    main()
