"""Tolerates yfinance's open databases, and reports if backtesting.py or TA-Lib is missing for the cross-checks."""

from importlib.util import find_spec

import pytest

from tests.support.crosscheck.peers import MISSING_PEER


def pytest_configure(config: pytest.Config) -> None:
    """Ignore the SQLite connection that yfinance leaves to the garbage collector in each thread.

    A mark on its tests is not enough, because the warning may come in any later test. The other environments have no
    yfinance, so a leak of ours fails there.
    """
    if find_spec("yfinance"):
        config.addinivalue_line("filterwarnings", "ignore:unclosed database:ResourceWarning")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report the missing package, so that a green run without it is not mistaken for a full one."""
    reports = terminalreporter.getreports("skipped")
    if any(isinstance(report.longrepr, tuple) and MISSING_PEER in report.longrepr[2] for report in reports):
        terminalreporter.section("cross-check")
        terminalreporter.write_line(f"not cross-checked: {MISSING_PEER}")
