"""Checks the examples of a page without running them: Python compiles, commands parse, and settings are valid."""

import ast
import json
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from typing import Any

import msgspec
import typer

from quorum.books.files import parse_settings, with_instruments
from quorum.cli.commands import ALIASES, all_commands
from quorum.connectors.alerts.routes import load_routes
from quorum.connectors.feeds.settings import load_feeds
from quorum.files.strict_yaml import parse_yaml
from quorum.reports.measures.sweep_goal import Goal
from quorum.research.experiments.matrix_file import Matrix
from quorum.schemas.book.book import Book
from quorum.schemas.errors import IdleSettingError, QuorumError
from quorum.strategies.library import library
from tests.support.manual.blocks import PageError, Step, commands_of, steps_of

PAID_VOTER = {"kind": "openai", "model_id": "gpt-5.4-mini"}
_OPERATOR = re.compile(r"[();<>|&]+")


def check_syntax(page: str, folder: Path) -> None:
    """Raise PageError with every mistake of a page. Its files are saved in `folder`, since its books may name them."""
    steps = steps_of(page)
    for step in (each for each in steps if each.file and each.language != "diff"):
        (folder / step.file).parent.mkdir(parents=True, exist_ok=True)
        (folder / step.file).write_text(step.code, "utf-8")

    mistakes = []
    for step in steps:
        try:
            _check(step, folder)
        except (PageError, QuorumError, SyntaxError, ValueError, typer.TyperException) as error:
            mistakes.append(f"line {step.line}: {error}")
    if mistakes:
        raise PageError("\n".join(mistakes))


def _check(step: Step, folder: Path) -> None:
    if step.language == "python":
        compile(step.code, "the block", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    elif step.language == "sh":
        for words in (each for command in commands_of(step.code) for each in _arguments_of_quorum(command)):
            _parse_command(words)
    elif step.language == "yaml":
        settings = parse_yaml(step.code)
        if step.is_run and not (step.file and isinstance(settings, list)):  # a book may name a list of instruments
            _validate(settings, folder)


def _arguments_of_quorum(command: str) -> Iterator[list[str]]:
    """Yield the arguments of each `quorum` in a shell command, also after `docker compose exec web` or a pipe."""
    lexer = shlex.shlex(re.sub(r"\s\d>", " >", command.partition("<<")[0]), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = list(lexer)
    for place, word in enumerate(words):
        starts_command = not place or _OPERATOR.fullmatch(words[place - 1]) or "=" in words[place - 1]
        if word.endswith("bin/quorum") or (word == "quorum" and (starts_command or "exec" in words[:place])):
            yield list(takewhile(lambda each: not _OPERATOR.fullmatch(each), words[place + 1 :]))


def _parse_command(words: list[str]) -> None:
    """Raise an error for an unknown command or option, and for a missing or surplus argument."""
    if not words or {"--help", "--version", "--install-completion"} & set(words):
        return
    words = [*ALIASES.get(words[0], words[:1]), *words[1:]]
    commands = all_commands()
    path = next((each for each in commands if list(each) == words[: len(each)]), None)
    if not path:
        raise PageError(f"`quorum {shlex.join(words)}` is not a command")

    command = commands[path]
    context = command.context_class(command, **command.context_settings)
    values, surplus, _ = command.make_parser(context).parse_args(words[len(path) :])
    missing = [each.name for each in command.params if each.required and not values.get(each.name or "")]
    if missing or (surplus and not context.allow_extra_args):
        raise PageError(f"`quorum {shlex.join(words)}` lacks {missing}, or has too much in {surplus}")


def _validate(settings: object, folder: Path) -> None:
    """Read settings as the kind of file that their keys belong to."""
    if not isinstance(settings, dict):
        raise PageError("a part of a file must begin with the file's top-level keys")
    path = folder / "part.yaml"
    path.write_text(json.dumps(settings, default=str), "utf-8")
    if "feeds" in settings:
        load_feeds(path)
    elif "channels" in settings:
        load_routes(path)
    elif settings.keys() & set(Matrix.__struct_fields__) - set(Book.__struct_fields__) - {"archive"}:
        matrix = msgspec.convert({"books": ["btc.yaml"]} | settings, Matrix)
        Goal.of(matrix.rank_by, matrix.constraint)
    else:
        with suppress(IdleSettingError):  # the rest of the reader's book may make the setting act
            parse_settings(_whole_book(with_instruments(settings, path)), path, lambda _: library()["macd_cross"])


def _whole_book(part: dict[str, Any]) -> dict[str, Any]:
    """Add what a part leaves to the rest of the book: the instruments and the voters that it only names."""
    places = [*part.get("accounts", {}), *part.get("venue", {}).get("fees", {}), *part.get("risk", {}).get("hours", {})]
    instruments = [each if "@" in each else f"BTC/USD@{each}" for each in dict.fromkeys(places or ["synthetic"])]
    rest: dict[str, Any] = {"name": "part", "instruments": [{"id": each} for each in instruments]}

    candidates = [each["model"] for each in part.get("rollout", {}).get("candidates", [])]
    if voters := [*part.get("analysts", {}).get("models", []), *candidates]:
        rest["models"] = {name: dict(PAID_VOTER) for name in voters}
    if candidates:
        rest["budget"] = {"models": {name: {"per_day_usd": 1} for name in candidates}}
    return {name: value for name, value in (rest | part).items() if name != "archive"}
