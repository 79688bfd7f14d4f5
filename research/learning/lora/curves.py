"""Writes the learning curves of a training, as JSON and as a page with a chart."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec

from quorum.reports.pages.page import write_page
from quorum.research.learning.lora.settings import Check, best_of

CURVES = "curves.html"


def write_curves(folder: Path, checks: Sequence[Check]) -> None:
    """Write `curves.html` and `curves.json`."""
    lines = {
        "training": [check.train_loss for check in checks],
        "validation": [check.validation_loss for check in checks],
    }
    kinds = {kind: [check.by_kind[kind] for check in checks] for kind in checks[0].by_kind}
    chart = {"steps": [check.step for check in checks], "lines": lines, "kinds": kinds, "best": best_of(checks).step}
    write_page("curves", folder / CURVES, chart, {"name": folder.resolve().name, "best": best_of(checks)})
    (folder / CURVES).with_suffix(".json").write_bytes(msgspec.json.format(msgspec.json.encode(checks)) + b"\n")
