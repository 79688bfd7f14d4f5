"""A real PostgreSQL server that a test may kill. Without one, tests skip; with QUORUM_REQUIRE_POSTGRES=1 they fail."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
import pytest

from tests.support.patience import wait_for

USER = "nobody" if os.geteuid() == 0 else None
"""PostgreSQL refuses to run as root."""


class Postgres:
    """Listens on a socket in its own folder, so it needs no free port."""

    def __init__(self, programs: Path, folder: str) -> None:
        self._programs = programs
        self._folder = folder
        if USER:
            shutil.chown(folder, USER)
        options = ["-D", "data", "-U", "quorum", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"]
        subprocess.run([programs / "initdb", *options], cwd=folder, user=USER, check=True, stdout=subprocess.DEVNULL)
        self.start()

    def dsn(self, database: str = "postgres") -> str:
        return f"host={self._folder} port=5432 user=quorum dbname={database}"

    def start(self) -> None:
        self._process = self._spawn()
        wait_for(self._answers)

    def _spawn(self) -> subprocess.Popen[bytes]:
        options = ["-D", "data", "-k", self._folder, "-h", "", "-p", "5432", "-F"]
        return subprocess.Popen([self._programs / "postgres", *options], cwd=self._folder, user=USER)

    def _answers(self) -> bool:
        if self._process.poll() is not None:  # it does not start while processes of a killed server remain
            self._process = self._spawn()
        return psycopg.pq.PGconn.ping(self.dsn().encode()) == psycopg.pq.Ping.OK

    def kill(self) -> None:
        """Send SIGKILL to the server and its children, each of which has its own process group."""
        with psycopg.connect(self.dsn()) as connection:
            children = connection.execute("SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()").fetchall()
        self._process.kill()
        for (pid,) in children:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._process.wait()

    def stop(self) -> None:
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait()


@contextmanager
def running_postgres() -> Iterator[Postgres]:
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        reason = "no PostgreSQL: initdb is neither on the PATH nor in /usr/lib/postgresql"
        if os.environ.get("QUORUM_REQUIRE_POSTGRES") == "1":
            pytest.fail(reason)
        pytest.skip(reason)
    # Not in pytest's folder: another user cannot enter that, and the path of a socket has at most 107 bytes.
    with TemporaryDirectory(dir="/tmp") as folder:
        server = Postgres(Path(initdb).resolve().parent, folder)
        try:
            yield server
        finally:
            server.stop()
