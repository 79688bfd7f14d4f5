"""Options that several commands share, and the checks of their values."""

import re
from collections.abc import Container, Iterable
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from pathlib import Path
from typing import Annotated

import typer

from quorum.display.idle_options import IdleOption, unused_notes
from quorum.schemas.errors import QuorumError

Overrides = Annotated[
    list[str] | None,
    typer.Option(
        "--set", metavar="PATH=VALUE", help="Override a setting of the book, as in risk.order_pct=5. Repeatable."
    ),
]
"""Every command that reads a book file takes this, and passes it to a loader of `books.files`."""
Archive = Annotated[
    str | None,
    typer.Option(
        metavar="PLACE",
        help="Where to read market data and texts: a folder, a file or s3://BUCKET/PREFIX. Default: the book's"
        " archive.",
    ),
]
Start = Annotated[
    str | None, typer.Option("--from", metavar="TIME", help="Start in UTC, such as 2017-03-01 or 2017-03-01T12:00.")
]
End = Annotated[
    str | None,
    typer.Option("--to", metavar="TIME", help="End in UTC, exclusive. Bars are selected by their closing time."),
]
Verdicts = Annotated[
    str | None,
    typer.Option(metavar="PLACE", help="Reuse the models' answers from this run or archive before asking any model."),
]
Cassette = Annotated[
    Path | None,
    typer.Option(help="Folder of recorded answers. Missing ones are bought and added."),
]
Allow = Annotated[
    list[str] | None,
    typer.Option(
        metavar="CODE",
        help="Run despite the refusal with this code, such as `split` for a real crash. Repeatable.",
    ),
]
LakeBook = Annotated[
    str, typer.Option("--book", metavar="NAME", help="The book to read, if the lake contains several.")
]
AsJson = Annotated[bool, typer.Option("--json", help="Print one JSON document.")]
Yes = Annotated[bool, typer.Option("--yes", help="Don't ask for confirmation.")]
MODEL_FORMS = (
    "Write ollama:NAME, openai:ID, anthropic:ID, gemini:ID, another PROVIDER:ID, a .gguf file, or a .py file with a"
    " voter or an agent. If the price is not listed, add the USD per million tokens of prompt and reply:"
    " openai:ID=0.5/2."
)
SERVE_PORT = 8600
SERVE_URL = f"http://127.0.0.1:{SERVE_PORT}"
_NAMED_AS_UNUSED = "quorum.unused_options"


def book_name(name: str) -> str:
    """Return `name` if it is a valid name for a book. Raises QuorumError for anything else, such as a file's name."""
    if is_path(name):
        raise QuorumError(
            f"{name!r} is not a book's name, which has only a-z, 0-9 and hyphens; `quorum status` lists the names"
        )
    return name


def is_path(argument: str) -> bool:
    """Return whether an argument is to be read as a path, because it is not a valid name for a book.

    The file system is not consulted, so a file cannot hide a live book of the same name.
    """
    from quorum.schemas.fields import BOOK_NAME

    return not BOOK_NAME.fullmatch(argument)


BookName = Annotated[str, typer.Argument(metavar="BOOK", help="The book's name.", callback=book_name)]
BookOrRun = Annotated[str, typer.Argument(metavar="BOOK", help="A live book's name, or a run's path, such as ./run.")]
Reason = Annotated[str, typer.Option(help="Why you are doing this. It is recorded in the log.")]
Operator = Annotated[str, typer.Option(help="Your name as an operator. Default: your login name.")]
Wait = Annotated[float, typer.Option("--wait", min=0, help="Maximum seconds to wait for the command to take effect.")]


def refuse_options(ctx: typer.Context, mode: str, *names: str) -> None:
    """Raise QuorumError if the user gave one of these parameters, which do not apply to `mode`, such as "a run".

    This is for those that the user counts on; see `idle_options`. One that only repeats its default is merely unused.
    """
    _report_idle(ctx, mode, names, is_counted_on=True)


def ignore_options(ctx: typer.Context, mode: str, *names: str) -> None:
    """Name those of these parameters that the user gave as unused, because they do not apply to `mode`."""
    _report_idle(ctx, mode, names, is_counted_on=False)


def _report_idle(ctx: typer.Context, mode: str, names: Container[str], *, is_counted_on: bool) -> None:
    from quorum.cli.printing import warn

    # Several modes of one command may leave the same option idle.
    named: set[str] = ctx.meta.setdefault(_NAMED_AS_UNUSED, set())
    idle = []
    for parameter in ctx.command.params:
        name = parameter.name or ""
        source = ctx.get_parameter_source(name) if name in names else None
        if source is None or source.name != "COMMANDLINE":
            continue
        is_default = name in ctx.params and ctx.params[name] == parameter.default
        is_refused = is_counted_on and not is_default
        if is_refused or name not in named:
            named.add(name)
            spelling = "/".join([*parameter.opts, *parameter.secondary_opts])
            idle.append(IdleOption(spelling, f"does not apply to {mode}", is_refused))
    if idle:
        warn(*unused_notes(idle))


def pairs(option: str, texts: Iterable[str] | None, example: str, value: str = ".+") -> dict[str, str]:
    """Parse the NAME=VALUE texts of a repeated option into a dict.

    Raises QuorumError if a name gets two values, or, with `example` as advice, if a value does not match the regular
    expression `value`.
    """
    found: dict[str, str] = {}
    for text in texts or ():
        pair = re.fullmatch(f"([^=]+)=({value})", text)
        if pair is None:
            raise QuorumError(f"{option} {text}: write {example}")
        if found.setdefault(pair[1], pair[2]) != pair[2]:
            raise QuorumError(f"{option} gives {pair[1]} two values; keep one")
    return found


def amount(option: str, text: str, *, may_be_zero: bool = False) -> Decimal:
    """Parse a price, a quantity or a sum of money. Raises QuorumError unless it is a positive number."""
    with suppress(InvalidOperation):
        if (value := Decimal(text)).is_finite() and (value > 0 or (may_be_zero and value == 0)):
            return value
    raise QuorumError(f"{option} {text}: must be a number {'of at least zero' if may_be_zero else 'above zero'}")
