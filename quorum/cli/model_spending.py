"""What commands that call models share: the estimate and the spending caps."""

import sys
from collections.abc import Sequence
from contextlib import redirect_stdout
from decimal import Decimal
from math import ceil
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorum.cli.printing import confirm, interruptible, print_table, say, tell
from quorum.display.output import dollars
from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from quorum.replay.cassette.find_questions import Estimate
    from quorum.replay.settings import Sources
    from quorum.schemas.book.book import Book, ModelSettings


def caps_of(budget: object) -> str:
    """Describe a budget's limits in USD, as in "1 per hour, 10 per day"; "" if there are none."""
    caps = {span: getattr(budget, f"per_{span}_usd", None) for span in ("call", "hour", "day", "run")}
    return ", ".join(f"{dollars(usd)} per {span}" for span, usd in caps.items() if usd is not None)


def require_callable(book: Book) -> None:
    """Raise BookError if a model that the book asks has no key or no price. Sends nothing."""
    from quorum.connectors.models import close_clients, own_book_clients
    from quorum.connectors.models.budget import CappedBudget

    close_clients(own_book_clients(book, CappedBudget(book.budget), lambda _: None, lambda: 0).values())


def callable_models(file: Path, name: str, options: Sequence[str]) -> dict[str, Any]:
    """Return the `models` of the book `name` in `file` for some values of `--model`.

    Raises BookError if one has no key or no price.
    """
    from quorum.books.files import build_book

    # The book's folder may not exist yet, so the models' files are tried from the current one.
    here = _models_named(options, Path())
    voting = {"models": here, "analysts": {"models": list(here)}, "consensus": {"agree": 1}}
    sample = {"name": name, "instruments": [{"id": "ANY@any"}], **voting}
    require_callable(build_book(sample, Path(file.name), is_sample=True))
    return _models_named(options, file.parent)


def _models_named(options: Sequence[str], folder: Path) -> dict[str, Any]:
    from quorum.books.model_option import model_named

    named = [model_named(each, folder) for each in options]
    names = [each for each, _ in named]
    return {f"{each}-{n}" if names.count(each) > 1 else each: model for n, (each, model) in enumerate(named, 1)}


def needs_consent(book: Book) -> bool:
    """Return whether a book would pay for answers without a cap of the user's. The one per day has a default."""
    return book.budget.per_run_usd is None and not all(_is_free(book.models[name]) for name in book.asked)


def confirm_recording(books: Sequence[Book], sources: Sources, cassette: Path, *, yes: bool) -> Decimal | None:
    """Show on standard error what the answers that a cassette lacks will cost, and ask before any is paid for.

    The books are those of one replay or sweep, so they share their market data and texts.
    Returns the confirmed maximum in USD, or None if there is nothing to pay.
    Raises QuorumError if a key is missing, or if the book follows news and the period has none. Exits if declined.
    """
    from quorum.archive.reader.archive import open_archive
    from quorum.replay.cassette.find_questions import ArchiveSpan, estimate
    from quorum.replay.progress import replay_progress
    from quorum.reports.measures.caveats.voters import of_cutoffs

    book = books[0]
    span = ArchiveSpan(sources.archive, sources.start_ns, sources.end_ns)
    archive = open_archive(span.archive, book, span.start_ns, span.end_ns)
    with interruptible(), replay_progress() as on_progress:
        found = [cost for each in books for cost in estimate(each, span, cassette, on_progress, archive)]
    if not (questions := sum(each.questions for each in found)):
        return None
    if book.follow and next(archive.texts(), None) is None:
        raise ArchiveError(
            f"{span.archive}: has no news in this period; choose another, or ask without news: --set follow=[]"
        )
    for each in books:
        require_callable(each)
    # Not the estimate's own figure: a free model's answer may lead to a question to one that costs money.
    if all(_is_free(each.models[name]) for each in books for name in each.asked):
        tell(f"asking {questions:,} questions, which cost nothing; the answers are kept in {cassette}")
        _warn_of_lacks(book, found)
        return None
    with redirect_stdout(sys.stderr):
        print_estimate(book, found)
    usd = sum(each.likely_usd for each in found)
    for period in ("hour", "day", "run"):
        if (cap := getattr(book.budget, f"per_{period}_usd")) is not None and cap < usd:
            tell(f"warning: budget.per_{period}_usd will likely leave questions unanswered; raise it, or replay less")
    tell(*(f"warning: {each}" for each in of_cutoffs(book, book.asked, archive.span[0])))
    most = Decimal(ceil(100 * sum(each.worst_retried_usd for each in found))) / 100
    price = f"about ${ceil(100 * usd) / 100:,.2f} (at most ${most:,.2f})"
    confirm(f"Ask {questions:,} questions for {price}?", f"spending {price}", yes=yes)
    return most


def _warn_of_lacks(book: Book, found: list[Estimate]) -> None:
    from quorum.reports.measures.answer_coverage import lacks_in_words

    for each in (each for each in found if each.model in book.models):
        tell(*(f"warning: {lack}" for lack in lacks_in_words(book, each.model, each.lacking, each.questions)))


def _is_free(model: ModelSettings) -> bool:
    if model.is_hosted:
        return model.usd_per_million_prompt_tokens == model.usd_per_million_reply_tokens == 0
    return model.kind != "comprehend" and not model.uses


def print_estimate(book: Book, found: list[Estimate]) -> None:
    """Print a table of open questions, tokens and cost per model, and the book's budget."""
    headings = ("model", "questions", "max tokens", "likely tokens", "max USD", "USD with retries", "likely USD")
    rows = []
    for each in found:
        tokens = each.prompt_tokens + each.reply_tokens, each.likely_prompt_tokens + each.likely_reply_tokens
        costs = each.worst_usd, each.worst_retried_usd, each.likely_usd
        rows.append((each.model, *(f"{n:,}" for n in (each.questions, *tokens)), *(f"{usd:,.4f}" for usd in costs)))
    print_table(headings, rows, f"{book.name}: unanswered questions, with maximum and likely cost")
    _print_parts(found)
    say(f"budget of all models: {caps_of(book.budget) or 'none: spending is unlimited'}")
    if book.questions_depend_on_trades or book.questions_follow_rule:
        say("Questions may change with the answers before them. The cost can exceed these figures, but not the budget.")
    if any(book.models[name].takes_steps for name in book.asked):
        say("For agents and models with tools, the likely cost is a guess until the cassette has some of their votes.")
    if any(each.likely_usd for each in found):
        say("Until some of a model's answers are recorded, the length of its replies and thinking is a guess.")
    if book.analysts.screen:
        say(f"Questions that depend on missing answers of the screen, {book.analysts.screen}, are not included.")
    _warn_of_lacks(book, found)


def _print_parts(found: list[Estimate]) -> None:
    from quorum.schemas.prompts import DEPENDS_ON

    rows = []
    questions = sum(each.questions for each in found)
    for name in dict.fromkeys(name for each in found for name in each.parts):
        tokens, usd = map(sum, zip(*(each.parts[name] for each in found if name in each.parts), strict=True))
        rows.append((name, f"{tokens / questions:,.0f}", f"{usd:,.4f}", DEPENDS_ON.get(name, "")))
    if rows:
        headings = "part", "tokens a question", "likely USD", "a what-if asks again if it changes"
        print_table(headings, rows, "parts of the questions, for all models")
