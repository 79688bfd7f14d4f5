"""Report in the test summary that docker-compose.yml was not validated because Docker Compose is missing."""

import pytest


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the skipped check, so that a green run without it is not mistaken for a full one."""
    reports = terminalreporter.getreports("skipped")
    reasons = [report.longrepr[2] for report in reports if isinstance(report.longrepr, tuple)]
    for reason in reasons:
        if "no Docker Compose" in reason:
            terminalreporter.section("docker compose")
            terminalreporter.write_line(reason)
