"""Outside text cannot control the terminal: every output path escapes control characters."""

import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from unittest.mock import patch

import pytest

from quorum.display.console import PROGRESS_MARK, Console, ProgressBar, counted_progress
from quorum.display.output import data_output, guard_output, visible
from tests.support.architecture.tree import imports, sources
from tests.support.cli.commands import SESSION, quorum

HOSTILE = "\x1b[2J\x1b]8;;http://evil\x07\r\x9b8m\u202e\u200b\u2066\u00ad\u3164\U000e0041[bold]every byte equal[/x]"


class Terminal(StringIO):
    """Stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@contextmanager
def terminal() -> Iterator[Terminal]:
    """Redirect stdout and stderr to a fake terminal, with the output guard of a command in place."""
    made = Terminal()
    with redirect_stdout(made), redirect_stderr(made), patch.dict("os.environ", TERM="xterm-256color"):
        guard_output()
        yield made


def test_visible_escapes_control_characters_and_keeps_json_equal() -> None:
    assert visible(HOSTILE).isprintable()
    assert visible("Zürich 漢字 ❤\ufe0f 5\u202f%\n\ta") == "Zürich 漢字 ❤\ufe0f 5\u202f%\n\ta"
    assert json.loads(visible(json.dumps({"text": HOSTILE}, ensure_ascii=False))) == {"text": HOSTILE}


def test_control_characters_are_escaped_on_every_output_stream() -> None:
    with terminal() as shown:
        sys.stdout.write(HOSTILE)
        sys.stderr.writelines([HOSTILE])
        data_output().write(HOSTILE)
    assert shown.getvalue() == 3 * visible(HOSTILE)


def test_console_styles_pass_but_escape_codes_in_text_do_not() -> None:
    with terminal() as shown:
        Console().print("\x1b[2J\u202e[red]x[/red]", style="bold", highlight=False)
    assert shown.getvalue() == "\x1b[1m\\u001b[2J\\u202e[red]x[/red]\x1b[0m\n"


def test_control_characters_are_escaped_while_a_progress_bar_runs() -> None:
    with terminal() as shown, ProgressBar() as bar:
        bar.add_task("[/x]", total=1)
        sys.stderr.write(f"{HOSTILE}\n")
    assert "━" in shown.getvalue()
    assert r"\u001b[2J\u001b]8;;http://evil" in shown.getvalue()
    assert "\x1b[2J" not in shown.getvalue()


def test_data_redirected_to_a_file_is_unchanged() -> None:
    made = StringIO()
    with redirect_stdout(made):
        guard_output()
        data_output().write(HOSTILE)
    assert made.getvalue() == HOSTILE


def test_auditing_a_forged_log_prints_no_control_character(tmp_path: Path) -> None:
    run = tmp_path / "run\x1b[2J"
    shutil.copytree(SESSION, run)
    orders = run / "log" / "orders.jsonl"
    orders.write_bytes(HOSTILE.encode() + b"\n" + orders.read_bytes())
    result = quorum("audit", run)
    assert result.code == 1
    assert result.err.count("\n") == 1
    assert result.err.rstrip("\n").isprintable()


def test_every_command_prints_through_the_guarded_console() -> None:
    exempt = ("quorum/display/console.py", "quorum/display/output.py")
    found = [
        source.path
        for source in sources("quorum/cli")
        if source.path not in exempt
        for _, name in imports(source)
        if name in ("rich.console.Console", "rich.progress.Progress", "rich.progress.track", "rich.print")
    ]
    assert found == []


def test_a_server_is_told_the_latest_progress_however_quickly_it_comes(
    capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ProgressBar, "is_watched", True)
    with counted_progress("backtests") as show:
        for done in range(501):
            show(done, 1000)
    told = [float(line.removeprefix(PROGRESS_MARK)) for line in capfd.readouterr().err.splitlines() if line]
    assert told == [percent / 100 for percent in range(51)]
