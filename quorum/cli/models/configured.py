"""`quorum models list` and `quorum models test`: a book's models with prices and caps, and whether they answer."""

import sys
import time
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from quorum.cli.model_spending import caps_of, confirm_spending
from quorum.cli.models.versions import DEFAULT_REGISTRY, REGISTRY, print_candidates, print_version, print_versions
from quorum.cli.options import AsJson, Overrides, Yes, ignore_options, is_path, refuse_options
from quorum.cli.printing import fail, print_columns, say
from quorum.display.choices import one_of
from quorum.display.output import dollars
from quorum.schemas.errors import BookError, QuorumError

if TYPE_CHECKING:
    from quorum.connectors.voters import Voter
    from quorum.schemas.book.book import Book, ModelSettings
    from quorum.schemas.events.verdicts import VerdictRequested


def listed(
    ctx: typer.Context,
    which: Annotated[
        str,
        typer.Argument(
            metavar="[BOOK.yaml|VERSION]",
            help="A book, or the name of a registered version. Default: all registered versions.",
        ),
    ] = "",
    overrides: Overrides = None,
    registry: Annotated[Path, REGISTRY] = DEFAULT_REGISTRY,
    candidates: Annotated[
        str, typer.Option(help="Show the models on trial in this live book or run.", metavar="BOOK|RUN")
    ] = "",
    as_json: AsJson = False,
) -> None:
    """List a book's models, its models on trial, or the models that you have trained.

    Given a book, the command lists its models with their parameters, spending limits and prices in USD per million
    tokens.

    Without an argument, it lists the versions that you saved with `quorum models register`, oldest first, and verifies
    their hashes. Given a version's name, it shows how that version was trained and how it scored.

    --candidates lists a book's models on trial, with their stage, their track record and what prevents their promotion.

    Example: quorum models list btc.yaml

    Example: quorum models list smol-3fa9c2d1

    Example: quorum models list --candidates btc
    """
    from quorum.books.files import inspect_book

    if candidates:
        if which:
            raise QuorumError(f"--candidates already names the book; leave out {which}")
        refuse_options(ctx, "--candidates", "overrides")
        ignore_options(ctx, "--candidates", "registry")
        if is_path(candidates):
            refuse_options(ctx, "a run", "log")
        print_candidates(candidates, as_json=as_json)
        return
    refuse_options(ctx, "a list without --candidates", "log")
    ignore_options(ctx, "a list without --candidates", "as_json")
    if Path(which).suffix in (".yaml", ".yml", ".json") or Path(which).is_file():
        ignore_options(ctx, "a book", "registry")
        _print_models(inspect_book(Path(which), overrides))
        return
    ignore_options(ctx, "registered versions", "overrides")
    if which:
        print_version(registry, which)
    else:
        print_versions(registry)


def _print_models(book: Book) -> None:
    from quorum.connectors.models.provider import parameters_in

    if not book.models:
        say(f"{book.name} has no models")
        return
    rows = [("model", "kind", "model id", "price in/out", "caps", "parameters")]
    for name, model in book.models.items():
        caps = caps_of(book.budget.models.get(name))
        digest = parameters_in(book, name)[:12] if model.is_outside else "-"
        rows.append((name, model.kind, str(model.file or model.model_id or "-"), _price(model), caps or "-", digest))
    print_columns(rows)
    if together := caps_of(book.budget):
        say(f"all models together: {together}")


def _price(model: ModelSettings) -> str:
    """Return a model's prices for prompt and reply, in USD per million tokens."""
    from quorum.connectors.models.prices import price_of

    if model.kind == "comprehend":
        return "by the character"
    if not model.is_hosted:
        return f"that of {', '.join(model.uses)}" if model.uses else "free"
    try:
        price = price_of(model)
    except BookError:
        return "unknown"
    return f"{dollars(price.prompt_usd_per_million)}/{dollars(price.reply_usd_per_million)}"


def try_each(
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book whose models to test.")],
    overrides: Overrides = None,
    model: Annotated[str, typer.Option("--model", help="Test only this model, by its name in the book.")] = "",
    yes: Yes = False,
    within_s: Annotated[
        float, typer.Option("--within", min=1.0, max=600.0, help="Seconds to wait for each answer.")
    ] = 30.0,
) -> None:
    """Send one tiny question to each of a book's models.

    Use this command to check API keys and endpoints. It prints the worst-case cost, and then each answer with its
    latency and cost. The exit code is 1 if a model fails.

    Example: quorum models test btc.yaml
    """
    from quorum.books.files import admit_book, read_settings
    from quorum.connectors.models.probe import question_of, voters_of, worst_of
    from quorum.connectors.models.running_costs import likely_vote_usd

    read = admit_book(read_settings(book, overrides), book)
    if not read.models:
        raise QuorumError(f"book {read.name} has no models to test; define one under `models`")
    names = [one_of(sorted(read.models), model, "model")] if model else list(read.models)
    question = question_of(read, within_s)
    worst = worst_of(read, names, question)
    voters = voters_of(read, names)
    if worst:
        sys.stderr.write(f"this costs at most {dollars(worst)}, and usually much less\n")
    if without_budget := [name for name in names if not read.budget.covers(name)]:
        likely = sum((likely_vote_usd(read, name) for name in without_budget), Decimal(0))
        most = worst_of(read, without_budget, question)
        confirm_spending(min(likely, most), most, yes=yes)
    tests = [_test_model(name, voters[name], question, within_s) for name in names]
    print_columns(
        [("model", "result", "latency", "tokens in/out", "cost", "answered by"), *(test.row for test in tests)]
    )
    if not all(test.has_answered for test in tests):
        fail()


class _ModelTest(NamedTuple):
    has_answered: bool
    row: tuple[str, ...]


def _test_model(name: str, voter: Voter, question: VerdictRequested, within_s: float) -> _ModelTest:
    from msgspec.structs import replace

    from quorum.connectors.voters import Opinion

    begun = time.monotonic()
    try:
        answer = voter.answer(replace(question, model=name, id=f"{question.id}/{name}"), within_s)
    except QuorumError as error:
        return _ModelTest(has_answered=False, row=(name, f"failed: {error}", "", "", "", ""))
    elapsed = f"{(time.monotonic() - begun) * 1000:,.0f} ms"
    reply = answer.said
    if isinstance(reply, Opinion):
        result = f"answers ({reply.action}, confidence {reply.confidence:g})"
    else:
        result = f"failed: {reply.reason}{f': {reply.detail}' if reply.detail else ''}"
    tokens = f"{answer.prompt_tokens:,}/{answer.reply_tokens:,}"
    row = (name, result, elapsed, tokens, dollars(answer.cost_usd), answer.model_version or "-")
    return _ModelTest(isinstance(reply, Opinion), row)
