"""A backtest also runs on Windows, so only a few modules may use what Python offers only on Unix."""

import re

from tests.support.architecture.tree import packages, sources

UNIX_ONLY = re.compile(
    r"\b(?:import|from) (?:fcntl|resource|pwd|grp|termios)\b"
    r"|\bos[.](?:fork|getuid|geteuid|killpg|pread|pwrite|setsid|sched_\w+)\b"
    r"|\bsignal[.](?:setitimer|SIG(?:ALRM|HUP|KILL|PROF|USR\d|VTALRM))\b"
)
WITH_A_WAY_FOR_WINDOWS = {
    "quorum/api/server.py",
    "quorum/files/locks.py",
    "replay/run.py",
    "quorum/strategies/confined_process.py",
}
NEEDS_UNIX = (
    "quorum/api/work/jobs.py",  # refuses to start a job on Windows
    "quorum/runtime/child_process.py",
    "quorum/testkit/conformance/supervised.py",
    "connectors/feeds/tail.py",
    "connectors/models/agent/child.py",
    "connectors/store/cache.py",  # archives on S3
)


def test_only_known_modules_use_unix_only_functions() -> None:
    found = {source.path for package in packages() for source in sources(package) if UNIX_ONLY.search(source.text)}
    assert {path for path in found if not path.startswith(NEEDS_UNIX)} == WITH_A_WAY_FOR_WINDOWS
