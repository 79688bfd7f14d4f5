"""Trades one simulated month, and compares it with its backtest."""

import logging
import time
import traceback
from contextlib import nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from tests.support.months.bugs import BUGS
from tests.support.months.checks import Evidence, Finding
from tests.support.months.run import DAYS, Month
from tests.support.months.trouble import Trouble
from tests.support.system.bugs import planted


class Result(NamedTuple):
    """What one month has shown."""

    seed: int
    book: str
    fills: int
    troubles: list[Trouble]
    findings: list[Finding]
    cpu_s: float

    @property
    def unexplained(self) -> list[Finding]:
        """The broken promises."""
        return [each for each in self.findings if not each.cause]


def trade(seed: int, days: int = DAYS, bug: str = "", *, is_calm: bool = False, keep: Path | None = None) -> Result:
    """Run and check one month. Call this in a process without other threads."""
    began = time.process_time()
    logging.getLogger().addHandler(logging.NullHandler())  # every failed request is a warning
    with TemporaryDirectory() as scratch, planted(bug, BUGS) if bug else nullcontext():
        (folder := (keep or Path(scratch)).absolute() / str(seed)).mkdir(parents=True)
        month = Month(seed, folder, days, is_calm=is_calm)
        try:
            month.run()
            findings = Evidence(month).findings()
        except Exception:  # noqa: BLE001 - the other months go on
            findings = [Finding(month.machine.now, "", "crash", evidence=traceback.format_exc(-5))]
    fills = len(month.world.engine.fills)
    return Result(seed, month.book, fills, sorted(month.troubles), findings, time.process_time() - began)
