"""Run `quorum` commands in this process and capture their exit code and output."""

import sys
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

from quorum.cli.main import run_command

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples"
SESSION = ROOT / "tests" / "golden" / "session"


class CommandResult(NamedTuple):
    """Exit code and output of a command."""

    code: int
    out: str
    err: str


def quorum(*args: str | Path) -> CommandResult:
    """Run a command through its entry point, in this process."""
    out = StringIO()
    err = StringIO()
    with redirect_stdout(out), redirect_stderr(err), patch.object(sys, "argv", ["quorum", *map(str, args)]):
        try:
            run_command()
            code: object = 0
        except SystemExit as end:
            code = end.code
    assert isinstance(code, int), code
    return CommandResult(code, out.getvalue(), err.getvalue())


def refusal(*args: str | Path) -> str:
    """Return the one-line error of a command that must reject its input with exit code 2."""
    result = quorum(*args)
    assert (result.code, result.out) == (2, ""), result
    assert result.err.startswith("quorum: ")
    assert result.err.count("\n") == 1
    return result.err.removeprefix("quorum: ").rstrip("\n")
