"""Registers trained models as versions, puts them on trial in a book, and promotes or demotes them."""

import sys
from pathlib import Path
from typing import Annotated

import typer

from quorum.cli.live_connection import command_of, running_desk, send
from quorum.cli.options import BookName, Operator, Reason, Wait, is_path
from quorum.cli.printing import print_columns, print_json, say
from quorum.schemas.errors import QuorumError

REGISTRY = typer.Option(help="Folder of the registered versions.", metavar="DIR")
VERSION = typer.Argument(metavar="VERSION", help="A name that `quorum models list` shows.")
MODEL = typer.Argument(metavar="MODEL", help="A name from the book's rollout.candidates.")
DEFAULT_REGISTRY = Path("registry")


def add_version(
    trained: Annotated[Path, typer.Argument(metavar="DIR", help="Folder of a trained and evaluated model.")],
    name: Annotated[str, typer.Option(help="Prefix of the version's name. The model's hash is appended.")] = "own",
    registry: Annotated[Path, REGISTRY] = DEFAULT_REGISTRY,
) -> None:
    """Save a trained model as a named version that never changes.

    Example: quorum models register models/smol --name smol
    """
    from quorum.research.learning import registry as versions

    say(versions.register(registry, trained, name).name)


def print_versions(registry: Path) -> None:
    """Print the versions, oldest first, and check their digests."""
    from quorum.display.formats import day
    from quorum.research.learning.registry import names, version

    for name in names(registry):
        card = version(registry, name).card
        say(f"{name}  {card.base}, trained on data until {day(card.data_until)}")
    if not names(registry):
        say(f"{registry} has no versions; `quorum models register DIR` adds one")


def print_version(registry: Path, name: str) -> None:
    """Print a version's digest, data, code, seed and metrics."""
    from quorum.display.formats import moment
    from quorum.research.learning.registry import version

    card = version(registry, name).card
    facts = {
        "file": f"{card.file}, sha256 {card.sha256}",
        "base": card.base,
        "data": f"until {moment(card.data_until)} UTC, sha256 {card.data_sha256}",
        "code": f"quorum {card.software.version}, sha256 {card.software.code_sha256}",
        "seed": str(card.seed),
        "settings": ", ".join(f"{key} {value}" for key, value in card.settings.items()),
    }
    for key, each in card.metrics.items():
        facts[key] = f"{each.value:.4g} ({each.low:.4g} to {each.high:.4g}) in {each.count:,} cases"
    say(name)
    print_columns((f"  {key}", text) for key, text in facts.items())


def accept(
    name: Annotated[str, VERSION],
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book to edit.")],
    replaces: Annotated[str, typer.Option(help="The voter that the candidate may replace.", metavar="MODEL")],
    registry: Annotated[Path, REGISTRY] = DEFAULT_REGISTRY,
) -> None:
    """Add a registered model to a book's file, as a candidate to replace a voter.

    The candidate starts in shadow mode: it is asked and scored, but has no vote until it is promoted. A running book
    changes only when you apply the edited file with `quorum books apply`.

    Example: quorum models accept smol-3fa9c2d1 btc.yaml --replaces finance
    """
    from quorum.research.learning.registry import add_candidate, version

    add_candidate(book, version(registry, name), replaces)
    say(
        f"{book}: {name} is a candidate to replace {replaces}; backtest the book, or start the trial with"
        f" `quorum books apply {book}`"
    )


def print_candidates(book: str, *, as_json: bool) -> None:
    """Print each candidate's stage and record, and what keeps it from a promotion. `book` is a live book or a run."""
    from quorum.reports.pages.rollout import live_candidates, read_candidates
    from quorum.runs.rundir import open_run

    if is_path(book):
        run = open_run(Path(book))
        found = [each.status for each in read_candidates(run, run.book())]
    else:
        if Path(book).is_dir():
            sys.stderr.write(f"Looking for a live book; for the run in that folder, write ./{book}\n")
        found = live_candidates(desk) if (desk := running_desk(book)) else []
    if not found:
        raise QuorumError(f"{book} has no candidates; list them under rollout.candidates (docs/training.md)")
    if as_json:
        print_json(found)
    else:
        sys.stdout.writelines("\n  ".join(each.lines()) + "\n" for each in found)


def promote(
    book: BookName, model: Annotated[str, MODEL], reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0
) -> None:
    """Promote a model on trial: first to voting on a share of the questions, then to voting on all.

    If the model's track record does not meet the requirements in the book's section `rollout`, the book refuses and
    says why. The exit codes are those of `quorum control pause`.

    Example: quorum models promote btc smol-3fa9c2d1 --reason "six weeks in shadow mode"
    """
    send(command_of("promote", book, operator, model, reason=reason), wait_s)


def demote(
    book: BookName, model: Annotated[str, MODEL], reason: Reason = "", operator: Operator = "", wait_s: Wait = 10.0
) -> None:
    """Take the vote away from a model on trial, at once.

    The model returns to shadow mode, where it is still asked and scored. Signals that it supported end. Open positions
    remain, with their stops.

    Example: quorum models demote btc smol-3fa9c2d1 --reason "answers look odd"
    """
    send(command_of("demote", book, operator, model, reason=reason), wait_s)
