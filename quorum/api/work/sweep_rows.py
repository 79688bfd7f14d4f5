"""Opens a row of a sweep as a full run. The row is replayed once, and found again after that."""

import re
from contextlib import suppress
from itertools import count
from pathlib import Path

from quorum.api.work.jobs import JobPlan
from quorum.api.work.workspace import RUNS, Workspace
from quorum.files.untrusted_paths import is_inside
from quorum.replay.difference.sweep_row import RowReplay
from quorum.reports.pages.compare import Finished
from quorum.schemas.errors import ArchiveError, BookError

MAX_STEM = 44
"""Leaves room for the row's number in the 60 characters of an id."""


def row_plan(sweep: Path, rank: int, workspace: Workspace) -> JobPlan | Path:
    """Return the folder of the run that equals a row, or else the job that writes it. Raises QuorumError."""
    replay = RowReplay.of(sweep, rank, Path(), reads_data=False)  # the job does, once the places are checked
    root = workspace.root
    inputs = replay.settings
    documents = replay.book.documents
    for place in filter(None, (inputs.archive, inputs.verdicts, inputs.cassette, documents and documents.library)):
        if not is_inside(root, root / str(place)):
            advice = f"run `quorum replay SWEEP --row {rank}` in a terminal"
            raise BookError(f"the sweep read data or answers from outside the workspace; {advice}")
    stem = re.sub(r"[^A-Za-z0-9]+", "-", sweep.name)[:MAX_STEM].strip("-") or "sweep"
    names = (f"{stem}-row-{rank}" + (f"-{n}" if n > 1 else "") for n in count(1))
    for name in names:
        out = f"{RUNS}/{name}"
        if not workspace.is_taken(out):
            break
        if out in workspace.unfinished:
            raise BookError(f"row {rank} is already being replayed; wait until it is done")
        with suppress(ArchiveError):
            if is_inside(root, root / out) and replay.is_reproduced_by(Finished.read(root / out)):
                return root / out
    source = f"./{sweep.relative_to(root)}" if sweep.is_relative_to(root) else str(sweep)
    return JobPlan("replay", name, [["replay", source, "--row", str(rank), "--out", out]], [out], (replay.book,))
