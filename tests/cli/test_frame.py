"""The command line stays small, answers a wrong name with the right one, and completes in a shell."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorum.cli.command_suggestions import GUESSES
from quorum.cli.commands import COMMANDS, PANELS, all_commands
from tests.support.cli.commands import SESSION, quorum, refusal

BOOK = SESSION / "book.yaml"
WRITE_A_BOOK = {("models", "accept")}
"""This command writes the file, so an override would have nothing to apply to."""


def test_there_are_at_most_21_commands_at_the_top_and_71_in_all() -> None:
    assert len(COMMANDS) <= 21
    assert len(COMMANDS) < len(all_commands()) <= 71


def test_the_help_lists_every_command_under_its_panel() -> None:
    sections = dict(re.findall(r"(?m)^(\w+):\n((?:  .*\n)+)", quorum("--help").out))
    for title, panel in PANELS.items():
        assert re.findall(r"(?m)^  (\w+)", sections[title]) == list(panel)


def test_every_command_that_reads_a_book_file_takes_set() -> None:
    takes_set = {
        path: any("--set" in each.opts for each in command.params)
        for path, command in all_commands().items()
        if any(
            re.search(r"BOOK\.yaml|(?i:book'?s?'? (yaml )?files?)", f"{each.metavar} {vars(each)['help']}")
            for each in command.params
        )
    }
    assert {("replay",), ("live",), ("books", "apply"), ("venue", "check"), ("models", "record")} <= takes_set.keys()
    assert {path for path, takes in takes_set.items() if not takes} == WRITE_A_BOOK


def test_every_guessed_name_gets_its_advice_and_hides_no_command() -> None:
    for typed, advice in GUESSES.items():
        assert refusal(*typed.split(), "argument", "--option").endswith(advice)
    paths = {" ".join(path[:length]) for path in all_commands() for length in range(1, len(path) + 1)}
    assert not paths & GUESSES.keys()


@pytest.mark.parametrize(
    ("typed", "named"),
    [
        ("replya", "`quorum replay`"),
        ("hyperop", "`quorum sweep"),
        ("control pasue btc", "`quorum control pause`"),
        ("models train lroa", "`quorum models train lora`"),
        ("promote", "`quorum models promote`"),
        ("strategy zzz", "list, check, trust"),
        ("zzz", "`quorum --help`"),
        ("replay", "`quorum replay --help`"),
        ("replay x --sett a=1", "--set?"),
        ("replay x --log some", "'decisions'"),
        ("ops worker", "sequencer"),
    ],
)
def test_a_usage_error_is_one_sentence_with_the_way_out(typed: str, named: str) -> None:
    assert named in refusal(*typed.split())


def test_backtest_is_replay() -> None:
    assert quorum("backtest", "--help").out == quorum("replay", "--help").out.replace("replay", "backtest", 1)


@pytest.mark.parametrize(
    ("arguments", "option"),
    [
        (("replay", BOOK, "--without", "vader"), "--without"),
        (("sweep", SESSION.parents[2] / "examples/matrix.yaml", "--from", "2024-01-01"), "--from"),
        (("models", "train", "lora", "--data", "d", "--from", "v", "--rank", "4"), "--rank"),
    ],
)
def test_an_option_of_another_mode_is_refused_if_the_user_counts_on_it(
    arguments: tuple[str | Path, ...], option: str
) -> None:
    assert refusal(*arguments).startswith(f"{option} ")


@pytest.mark.parametrize(
    ("arguments", "option"),
    [
        (("replay", SESSION, "--no-report"), "--report/--no-report"),
        (("sweep", BOOK, "--vary", "cash=1,2", "--set", "cash=3", "--workers", "1"), "--set cash"),
        (("compare", SESSION, SESSION, "--html", "page.html"), "--html"),
        (("compare", SESSION, SESSION, "--archive", "archive"), "--archive"),
        (("explain", SESSION, "--orders", "trend", "--by", "side"), "--by"),
        (("why", BOOK, "--cassette", "calls"), "--cassette"),
        (("new", "mine.py", "--full"), "--full"),
        (("ops", "token", "--scope", "operate"), "--scope"),
        (("ops", "alerts", SESSION.parents[2] / "examples/alerts.yaml", "--channel", "team"), "--channel"),
        (("models", "list", "--set", "cash=1"), "--set"),
    ],
)
def test_a_needless_option_of_another_mode_is_named_as_unused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: tuple[str | Path, ...], option: str
) -> None:
    monkeypatch.chdir(tmp_path)
    assert quorum(*arguments).err.count(f"{option} is unused") == 1


@pytest.mark.parametrize(
    ("line", "offered"),
    [
        ("quorum s", "sweep strategy status serve"),
        ("quorum models tr", "train"),
        ("quorum models train l", "lora"),
        ("quorum backtest my.yaml --s", "--set --speed"),
        ("quorum replay my.yaml --log d", "decisions"),
        ("quorum whatif run --s", "--show-completion"),
    ],
)
def test_completes_commands_options_and_choices(monkeypatch: pytest.MonkeyPatch, line: str, offered: str) -> None:
    monkeypatch.setenv("_QUORUM_COMPLETE", "complete_bash")
    monkeypatch.setenv("COMP_WORDS", line)
    monkeypatch.setenv("COMP_CWORD", str(line.count(" ")))
    assert quorum().out.split() == offered.split()


@pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")
@pytest.mark.slow
def test_bash_completes_after_the_installation(tmp_path: Path) -> None:
    script = """quorum --install-completion >&2; source ~/.bashrc
    COMP_WORDS=(quorum control ki) COMP_CWORD=2; _quorum_completion quorum; echo "${COMPREPLY[@]}"
    """
    environment = os.environ | {"HOME": str(tmp_path), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    done = subprocess.run(["bash", "-c", script], env=environment, capture_output=True, text=True, check=True)
    assert done.stdout == "kill\n", done.stderr
