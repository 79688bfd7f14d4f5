"""Reports that the cross-checks did not run if backtesting.py or TA-Lib is missing."""

import pytest

from tests.support.crosscheck.peers import MISSING_PEER


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report the missing package, so that a green run without it is not mistaken for a full one."""
    reports = terminalreporter.getreports("skipped")
    if any(isinstance(report.longrepr, tuple) and MISSING_PEER in report.longrepr[2] for report in reports):
        terminalreporter.section("cross-check")
        terminalreporter.write_line(f"not cross-checked: {MISSING_PEER}")
