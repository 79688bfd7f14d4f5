"""What commands that call models share: the estimate and the spending caps."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorum.cli.printing import print_table, say
from quorum.display.output import dollars

if TYPE_CHECKING:
    from quorum.replay.cassette.find_questions import Estimate
    from quorum.schemas.book.book import Book


def caps_of(budget: object) -> str:
    """Return the spending caps of a book or of one model; "" if there are none."""
    caps = {span: getattr(budget, f"per_{span}_usd", None) for span in ("call", "hour", "day", "run")}
    return ", ".join(f"{dollars(usd)} per {span}" for span, usd in caps.items() if usd is not None)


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


def _print_parts(found: list[Estimate]) -> None:
    from quorum.schemas.prompts import DEPENDS_ON

    rows, questions = [], sum(each.questions for each in found)
    for name in dict.fromkeys(name for each in found for name in each.parts):
        tokens, usd = map(sum, zip(*(each.parts[name] for each in found if name in each.parts), strict=True))
        rows.append((name, f"{tokens / questions:,.0f}", f"{usd:,.4f}", DEPENDS_ON.get(name, "")))
    if rows:
        headings = "part", "tokens a question", "likely USD", "a what-if asks again if it changes"
        print_table(headings, rows, "parts of the questions, for all models")
