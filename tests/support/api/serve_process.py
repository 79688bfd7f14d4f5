"""Runs `quorum serve` as a process, as a user does."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from tests.support.cli.commands import quorum

if TYPE_CHECKING:
    from playwright.sync_api import Page


@contextmanager
def quorum_serve(*options: str, port: int = 0) -> Iterator[str]:
    """Serve the current folder, and yield the server's address."""
    command = [sys.executable, "-m", "quorum.cli", "serve", *options, f"--port={port}"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next(line.split()[1] for line in process.stdout or () if line.startswith("Serving "))
        finally:
            process.kill()


def log_in(page: Page, url: str) -> None:
    printed = quorum("ops", "token", "--link", "--url", url).out.split()
    page.goto(next(word for word in printed if word.startswith(url)), wait_until="commit")
    page.wait_for_url(lambda address: "/login" not in address)
