"""What commands that call models share: the estimate, the spending caps, and the question whether to pay."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import redirect_stdout
from decimal import ROUND_CEILING, Decimal
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from quorum.cli.printing import interruptible, print_table, say, tell, warn
from quorum.display.output import dollars
from quorum.runtime.allowance import COMMAND, THREE_WAYS
from quorum.runtime.job_records import Estimated, ModelCost, send
from quorum.schemas.errors import ArchiveError, QuorumError

if TYPE_CHECKING:
    from quorum.replay.cassette.find_questions import ArchiveSpan, Estimate
    from quorum.replay.settings import Sources
    from quorum.schemas.book.book import Book


def caps_of(budget: object) -> str:
    """Describe a budget's limits in USD, as in "1 per hour, 10 per day"; "" if there are none."""
    caps = {span: getattr(budget, f"per_{span}_usd", None) for span in ("call", "hour", "day", "run")}
    return ", ".join(f"{dollars(usd)} per {span}" for span, usd in caps.items() if usd is not None)


def ask_consent(price: str, ways: str = THREE_WAYS, *, yes: bool) -> None:
    """Ask whether to spend money, unless --yes was given. Raises QuorumError without a terminal; exits if declined.

    `ways` says how to consent.
    """
    if yes:
        tell(f"spending {price}")
    elif sys.stdin.isatty():
        typer.confirm(f"Spend {price}?", abort=True, err=True)
    else:
        raise QuorumError(f"spending {price} needs your consent: {ways}")


def confirm_spending(likely_usd: Decimal, most_usd: Decimal, *, yes: bool) -> None:
    """Get the user's consent if calls outside of their budgets could exceed the command's allowance, and raise that.

    Raises as `ask_consent` does.
    """
    likely, most = (usd.quantize(Decimal("0.01"), ROUND_CEILING) for usd in (likely_usd, most_usd))
    if most_usd > COMMAND.left:
        ask_consent(f"about ${likely:,} (at most ${most:,})", yes=yes)
        COMMAND.confirm(most)


def confirm_estimates(books: Sequence[Book], found: Sequence[Estimate], *, yes: bool) -> None:
    """Call `confirm_spending` for the estimates, except those that a budget of the user's covers in all books."""
    costs = [each for each in found if not all(book.budget.covers(each.model) for book in books)]
    likely = sum((each.likely_usd for each in costs), Decimal(0))
    most = sum((each.worst_retried_usd for each in costs), Decimal(0))
    if most > COMMAND.left and not yes:
        tell_of_untrusted_budget(books[0])
    confirm_spending(likely, most, yes=yes)


def tell_of_untrusted_budget(book: Book) -> None:
    """If a book has a budget that the user has not trusted, explain that it does not count as consent."""
    from quorum.schemas.book.book import spending_limits

    if any(book.is_stated(path) and path not in book.budget.agreed_limits for path in spending_limits(book)):
        tell(
            f"the budget of {book.name} is not your consent until you run `quorum strategy trust` on its file or folder"
        )


def confirm_recording(books: Sequence[Book], sources: Sources, cassette: Path, *, yes: bool) -> None:
    """Show on standard error what the answers that a cassette lacks will cost, and get any consent that this needs.

    The books share their market data and texts. Raises as `confirm_asking` does.
    """
    from quorum.replay.cassette.find_questions import ArchiveSpan

    span = ArchiveSpan(sources.archive, sources.start_ns, sources.end_ns)
    confirm_asking([(book, span) for book in books], cassette, yes=yes)


def confirm_asking(backtests: Sequence[tuple[Book, ArchiveSpan]], cassette: Path, *, yes: bool) -> None:
    """Do what `confirm_recording` does for backtests that may each have their own data.

    Raises QuorumError if a key is missing, or if the book follows news and the period has none. Exits if declined.
    """
    from msgspec.structs import replace

    from quorum.archive.reader.archive import open_archive
    from quorum.books.callable_models import require_callable
    from quorum.connectors.models.running_costs import paid_voters
    from quorum.replay.cassette.find_questions import estimate
    from quorum.replay.progress import replay_progress
    from quorum.reports.measures.caveats.voters import of_cutoffs

    books = [book for book, _ in backtests]
    book, span = backtests[0]
    archive = open_archive(span.archive, book, span.start_ns, span.end_ns)
    with interruptible(), replay_progress() as on_progress:
        found = estimate(book, span, cassette, on_progress, archive)
        found += [cost for other in backtests[1:] for cost in estimate(*other, cassette, on_progress)]
    if not (questions := sum(each.questions for each in found)):
        return
    if book.follows_texts and next(archive.texts(), None) is None:
        raise ArchiveError(
            f"{span.archive}: has no news in this period; choose another, or ask without news: --set follow=[]"
        )
    for each in books:
        require_callable(each)
    # Not the estimate's own figure: a free model's answer may lead to a question to one that costs money.
    if not any(map(paid_voters, books)):
        tell(f"asking {questions:,} questions, which cost nothing; the answers are kept in {cassette}")
        _warn_of_lacks(book, found)
        return
    with redirect_stdout(sys.stderr):
        print_estimate(book, found)
    usd = sum(each.likely_usd for each in found)
    for period in ("hour", "day", "run"):
        if (cap := getattr(book.budget, f"per_{period}_usd")) is not None and cap < usd:
            warn(f"budget.per_{period}_usd will likely leave questions unanswered; raise it, or replay less")
    warn(*of_cutoffs(book, book.asked, archive.span[0]))

    # A screen hides the questions that follow it. At worst, it lets all of them through.
    with interruptible():
        for screened, its_span in (each for each in backtests if each[0].analysts.screen):
            unscreened = replace(screened, analysts=replace(screened.analysts, screen=""))
            hidden = estimate(unscreened, its_span, cassette, lambda _: None)
            found += [replace(each, likely_usd=Decimal(0)) for each in hidden]
    confirm_estimates(books, found, yes=yes)


def _warn_of_lacks(book: Book, found: list[Estimate]) -> None:
    from quorum.runs.answer_coverage import lacks_in_words

    for each in (each for each in found if each.model in book.models):
        warn(*lacks_in_words(book, each.model, each.lacking, each.questions))


def print_estimate(book: Book, found: list[Estimate]) -> None:
    """Print a table of open questions, tokens and cost per model, and the book's budget."""
    headings = ("model", "questions", "max tokens", "likely tokens", "max USD", "USD with retries", "likely USD")
    rows = []
    for model in dict.fromkeys(each.model for each in found):  # a sweep has an estimate for each set of questions
        figures = zip(*(_figures(each) for each in found if each.model == model), strict=True)
        *counts, worst, retried, likely = map(sum, figures)
        rows.append((model, *(f"{n:,}" for n in counts), *(f"{usd:,.4f}" for usd in (worst, retried, likely))))
    print_table(headings, rows, f"{book.name}: unanswered questions, with maximum and likely cost")
    _print_parts(found)
    remarks = list(_remarks_on_estimate(book, found))
    say(*remarks)
    costs_by_model = [ModelCost(x.model, x.questions, float(x.likely_usd), float(x.worst_usd)) for x in found]
    send(Estimated(costs_by_model, remarks))


def _figures(cost: Estimate) -> tuple[int | Decimal, ...]:
    most_tokens = cost.prompt_tokens + cost.reply_tokens
    likely_tokens = cost.likely_prompt_tokens + cost.likely_reply_tokens
    return cost.questions, most_tokens, likely_tokens, cost.worst_usd, cost.worst_retried_usd, cost.likely_usd


def _remarks_on_estimate(book: Book, found: list[Estimate]) -> Iterator[str]:
    yield f"budget of all models: {caps_of(book.budget) or 'none: spending is unlimited'}"
    if book.questions_depend_on_trades or book.questions_follow_rule:
        yield (
            "Questions may change with the answers before them. The cost can exceed these figures, but not the budget."
        )
    if any(book.models[name].takes_steps for name in book.asked):
        yield "For agents and models with tools, the likely cost is a guess until the cassette has some of their votes."
    if any(each.likely_usd for each in found):
        yield "Until some of a model's answers are recorded, the length of its replies and thinking is a guess."
    if book.analysts.screen:
        yield f"Questions that depend on missing answers of the screen, {book.analysts.screen}, are not included."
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
