"""Audits the backtests that tests make in their own process, as a pytest plugin. No untouched run may fail its audit.

A run is audited as soon as its folder is written, before its test can alter it. Long runs are audited only in the
nightly tier, or with QUORUM_AUDIT=all.
"""

import os
import traceback
from collections.abc import Iterator
from functools import wraps
from typing import Any

import pytest

from quorum.replay.audit.run import audit
from quorum.replay.run import RunningReplay
from quorum.reports.pages.results import Summary, Unlogged
from tests.support.tiers import TIER

AUDITS_ALL = TIER == "nightly" or os.environ.get("QUORUM_AUDIT") == "all"
MAX_ENTRIES = 20_000
"""Number of journal records above which a run is audited only if all runs are."""


class Auditor:
    """Audits runs, and keeps the failures until the end of the test, because the command line would catch them."""

    def __init__(self) -> None:
        self.test: pytest.Item | None = None
        self.failures: list[str] = []

    def check(self, run: RunningReplay, summary: Summary | Unlogged) -> None:
        """Audit a finished run, unless it has no full log, its test opts out, or it is too long."""
        if summary.log != "full" or self.test is None or self.test.get_closest_marker("unaudited"):
            return
        if run.engine and run.engine.seq > MAX_ENTRIES and not AUDITS_ALL:
            return

        # An audit reads a bucket only if it is named.
        archive = run.settings.archive
        try:
            audit(run.settings.out, archive if isinstance(archive, str) else None)
        except Exception:  # noqa: BLE001 - whatever it is, the run has failed its audit
            self.failures.append(f"{run.settings.out} fails its audit:\n{traceback.format_exc()}")


AUDITOR = Auditor()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers", "unaudited: its runs are not audited, because it forges them, or alters or measures the engine"
    )


@pytest.fixture(scope="session", autouse=True)
def _audited_runs() -> Iterator[None]:
    finish = RunningReplay.run

    @wraps(finish)
    def finish_and_audit(run: RunningReplay, *args: Any, **options: Any) -> Summary | Unlogged:
        summary = finish(run, *args, **options)
        AUDITOR.check(run, summary)
        return summary

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RunningReplay, "run", finish_and_audit)
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    AUDITOR.test = item


@pytest.fixture(autouse=True)
def _no_failed_audits() -> Iterator[None]:
    """Fail a test if one of its runs, or of its fixtures' runs, has failed its audit."""
    yield
    failures = "\n".join(AUDITOR.failures)
    AUDITOR.failures.clear()
    if failures:
        pytest.fail(failures, pytrace=False)
