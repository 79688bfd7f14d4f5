"""Every `quorum …` command line in the docs, the examples and the product's hints names a command and its options."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from quorum.cli.command_suggestions import GUESSES
from quorum.cli.commands import ALIASES, COMMANDS, all_commands
from tests.support.architecture.tree import ROOT

SKIPPED = {"tests", "requirements", "build", "out", "runs", "site", "CHANGELOG.md"}
SUFFIXES = {".md", ".py", ".yaml", ".yml", ".html", ".js", ".sh", ".tf", ".tpl", ".service", ".ipynb", ""}
VALUE = "…"
"""Stands for a field of an f-string."""
_LINE = re.compile(
    r"(?:`|<code>)quorum (?P<quoted>[^`<]*)"
    r"|(?:(?P<marked>Example: |bin/|\$\(|\$ )|(?<![\w./`-])(?<!from )(?<!import ))quorum (?P<bare>(?:\\\n|[^\n`])*)"
)
_END = re.compile(r"""\s(?:\||&&|#|>|2>)|[;)]|\.\s""")
_GLOBAL = {"--help", "--version", "--install-completion", "--show-completion"}


@cache
def options_by_path() -> dict[tuple[str, ...], set[str]]:
    """Return the options of every command; a group has none."""
    commands = all_commands()
    groups: dict[tuple[str, ...], set[str]] = {path[:n]: set() for path in commands for n in range(len(path))}
    return groups | {
        path: {name for each in command.params for name in (*each.opts, *each.secondary_opts)}
        for path, command in commands.items()
    }


def mistakes(text: str) -> Iterator[str]:
    """Yield the command lines of a text that name an unknown command or option."""
    for found in _LINE.finditer(text):
        line = re.sub(r"""(["']).*?\1""", VALUE, " ".join((found["quoted"] or found["bare"] or "").split()))
        words = [word.strip("[]\"',.:") for word in _END.split(line)[0].split()]
        is_prose = (
            found["bare"] and not found["marked"] and not any(w in {*COMMANDS, *ALIASES, *GUESSES} for w in words[:1])
        )
        if not is_prose and not _fits((), words):
            yield f"quorum {' '.join(words)}"
        if found["bare"]:
            yield from mistakes(found["bare"])


def _fits(path: tuple[str, ...], words: list[str]) -> bool:
    known = options_by_path()
    if path not in known or any(" ".join((*path, word)) in GUESSES for word in words[:1]):
        return False
    is_group = any(each[:-1] == path for each in known if each)
    if is_group and words and words[0][:1].islower():
        names = ([name] if path else ALIASES.get(name, [name]) for name in re.split(r"\\?[|/]", words[0]))
        return all(_fits((*path, *name), words[1:]) for name in names)
    named = {name for word in words if word.startswith("--") for name in re.findall(r"--[a-z][a-z-]*", word)}
    return named <= known[path] | _GLOBAL or (is_group and not words[0].startswith("--"))


def texts_of(path: Path) -> Iterator[str]:
    """Yield a file's text, or the strings of a Python file."""
    text = path.read_text("utf-8", errors="replace")
    if "quorum " not in text:
        return
    if path.suffix != ".py":
        yield text
        return
    nodes: list[ast.AST] = [ast.parse(text)]
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            yield "".join(str(each.value) if isinstance(each, ast.Constant) else VALUE for each in node.values)
        elif isinstance(node, ast.Constant):
            yield str(node.value)
        else:
            nodes += ast.iter_child_nodes(node)


def test_every_command_line_exists() -> None:
    tops = [top for top in ROOT.iterdir() if top.name not in SKIPPED and not top.name.startswith(".")]
    files = [path for top in tops for path in (top, *top.rglob("*")) if path.suffix in SUFFIXES and path.is_file()]
    wrong = [
        f"{path.relative_to(ROOT)}: {line}" for path in files for text in texts_of(path) for line in mistakes(text)
    ]
    wrong += [line for advice in GUESSES.values() for line in mistakes(advice)]
    assert {ROOT / "README.md", ROOT / "docs" / "reference/commands.md", ROOT / "quorum" / "cli" / "main.py"} <= set(
        files
    )
    assert not wrong, "\n".join(sorted(wrong))


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("Run `quorum replay BOOK --set a=1` once a quorum of two agrees.", 0),
        ("`quorum control pause|kill BOOK`, `quorum COMMAND --json`", 0),
        ("`quorum replai`, `quorum why order ID`, `quorum control pause|halt BOOK`", 3),
        ("    quorum replay my.yaml \\\n      --sett a=1", 1),
        ("    quorum demo && quorum luck runs/btc", 1),
    ],
)
def test_finds_planted_mistakes(text: str, count: int) -> None:
    assert len(list(mistakes(text))) == count
