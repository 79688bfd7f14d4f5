"""Where tests and benchmarks find recorded market data and texts. benchmarks/README.md names their sources."""

import os
from pathlib import Path

REAL_DATA = Path(os.environ.get("QUORUM_DATA") or Path(__file__).parents[2] / "real-data").resolve()
BARS = REAL_DATA / "bars"


MISSING_DATA = "missing data: "
