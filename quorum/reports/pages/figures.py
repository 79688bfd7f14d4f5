"""Helpers for the pages and sketches that draw curves."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np

from quorum.agents.common.frame import Floats, Ints

Trace = dict[str, Any]


def scatter(mode: str, name: str, x: Sequence[object], y: Sequence[object], **options: object) -> Trace:
    """Return a trace of lines or markers. `options` are plotly's."""
    return {"type": "scatter", "mode": mode, "name": name, "x": x, "y": y, **options}


def downsample(times: Ints, values: Floats, limit: int) -> tuple[Ints, Floats]:
    """Reduce a curve to at most `limit` points: the first, the last, and the extremes of each span between."""
    if len(times) <= limit:
        return times, values
    edges = np.linspace(1, len(times) - 1, limit // 2).astype(int)
    indices = {0, len(times) - 1}
    for lo, hi in zip(edges[:-1].tolist(), edges[1:].tolist(), strict=True):
        span = values[lo:hi]
        indices.update((lo + int(span.argmin()), lo + int(span.argmax())))
    index = np.array(sorted(indices))
    return times[index], values[index]
