"""Runs the demo's commands, and shows them as you would type them."""

import os
import shlex
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from deploy.kafka.broker import running

OUT = Path("out/demo-kafka")
PATIENCE_S = 180
_background: dict[str, subprocess.Popen[bytes]] = {}


def isolate(scratch: Path, s3_port: int) -> None:
    """Point all programs at the demo's servers, and away from your own cluster, AWS account and files."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "QUORUM_")):
            del os.environ[name]
    os.environ.update(
        PATH=f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{s3_port}",
        AWS_ACCESS_KEY_ID="demo",
        AWS_SECRET_ACCESS_KEY="demo",  # noqa: S106 - the local server takes any key
        AWS_DEFAULT_REGION="us-east-1",
        AWS_CONFIG_FILE=os.devnull,
        AWS_EC2_METADATA_DISABLED="true",
        XDG_CACHE_HOME=str(scratch / "cache"),
        XDG_STATE_HOME=str(scratch / "state"),
        no_proxy="127.0.0.1",
    )


@contextmanager
def background(name: str, command: str) -> Iterator[None]:
    """Show a command, and keep it running during the block, with its output in NAME.log."""
    say(f"  $ {command} &")
    with (OUT / f"{name}.log").open("wb") as log, running(shlex.split(command), log) as process:
        _background[name] = process
        yield
        del _background[name]


def waiting_for(what: str, pause_s: float = 0) -> Iterator[None]:
    """Yield until the caller breaks. Raises OSError if that takes too long, or if a program has died."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        for name, process in _background.items():
            if process.poll() is not None:
                raise ChildProcessError(f"{name} has stopped with status {process.returncode}")
        time.sleep(pause_s)
        yield
    raise TimeoutError(f"waited {PATIENCE_S} s for {what} in vain")


def run(command: str) -> str:
    """Show a command, and return its output. Raises ChildProcessError if it fails."""
    say(f"  $ {command}")
    ended = subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
    if ended.returncode:
        raise ChildProcessError(ended.stderr.strip())
    return ended.stdout


def output_of(command: str) -> str:
    """Return all that a command prints, even if it fails."""
    ended = subprocess.run(shlex.split(command), capture_output=True, text=True, check=False)
    return ended.stdout + ended.stderr


def say(text: str) -> None:
    """Print text, and wrap its long lines unless they are commands."""
    for line in text.split("\n"):
        is_command = line.startswith("  $ ")
        print(line if is_command else textwrap.fill(line, 100, subsequent_indent="      "), flush=True)
