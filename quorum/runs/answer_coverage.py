"""Counts how the models' requests were answered in a run."""

from collections.abc import Iterator, Mapping
from decimal import Decimal

import msgspec

from quorum.runs.caveat import Caveat
from quorum.schemas.book.book import Book
from quorum.schemas.events.parts import FigurePart, TermsPart, ValuePart
from quorum.schemas.events.verdicts import NOTHING, PromptPart, TextPart, VerdictRequested
from quorum.schemas.voter_inputs import input_of


class AnswerCoverage(msgspec.Struct, kw_only=True):
    """How one model's requests were answered. `recorded`, `asked` and `unanswered` add up to `requests`."""

    requests: int = 0
    recorded: int = 0
    asked: int = 0
    """Requests answered by an offline voter, or by a model that was asked for this run."""
    unanswered: int = 0
    over_budget: int = 0
    """Unanswered requests that exceeded the budget."""
    failed: dict[str, int] = {}
    """Requests without a vote, by reason: the unanswered ones, and those whose answer was a refusal or invalid."""
    late: int = 0
    """Votes that came after their question's deadline, and so did not count."""
    first_failure: str = ""
    """Detail of the first failure that has one."""
    versions: dict[str, int] = {}
    """Votes by the version of the model that the provider has reported."""
    lacking: dict[str, int] = {}
    """Requests by what they lacked; see `lack_of`."""
    calls: int = 0
    """Model calls made for this run. A question may take two calls, and one call may answer several equal questions."""
    cost_usd: Decimal = NOTHING
    """Cost of the calls made for this run."""
    recorded_cost_usd: Decimal = NOTHING
    """Cost of the recorded answers at the time when they were recorded."""
    lost_usd: Decimal | msgspec.UnsetType = msgspec.UNSET
    """Cost of further calls for these questions that left no answer, such as those of a killed run; unset if there are
    none. A call whose end is unknown counts at its worst case."""


def in_words(reason: str, detail: str = "") -> str:
    """Format the reason and the detail of a failed model call as readable text."""
    return f"{reason.replace('_', ' ')}{f': {detail}' if detail else ''}"


def lack_of(book: Book, request: VerdictRequested) -> str:
    """Return what a model's prompt lacks: "inputs" if it has no data at all, "news" if expected news is missing,
    "extras" if figures that `analysts.extras` ask for are, or "".
    """
    model = book.models[request.model]
    if model.takes_steps:  # it may look them up
        return ""
    if "chart" not in model.inputs and not any(map(_is_input, request.prompt)):
        return "inputs"
    wants_news = book.follows_texts and model.reads_texts
    if wants_news and not any(type(part) is TextPart for part in request.prompt):
        return "news"
    lacks_extras = any(type(part) is TermsPart and part.unknown for part in request.prompt)
    return "extras" if lacks_extras and "fundamentals" in model.inputs else ""


def _is_input(part: PromptPart) -> bool:
    return isinstance(part, TextPart | FigurePart) or (
        isinstance(part, ValuePart) and part.value is not None and input_of(part.slot) is not None
    )


def lacks_in_words(book: Book, model: str, lacking: Mapping[str, int], questions: int) -> Iterator[Caveat]:
    """Yield warnings on how many of a model's prompts had no data or no news."""
    if count := lacking.get("inputs"):
        yield Caveat.of(
            "no_inputs",
            "{count:,} of {questions:,} questions to {model!r} show no {inputs}, so it votes on the last price alone",
            f"add that data, or change models.{model}.inputs",
            count=count,
            questions=questions,
            model=model,
            inputs=" or ".join(book.models[model].inputs),
        )
    if count := lacking.get("news"):
        yield Caveat.of(
            "no_inputs",
            "{count:,} of {questions:,} questions to {model!r} show no news",
            "check that the downloaded news covers the period",
            count=count,
            questions=questions,
            model=model,
        )
    if count := lacking.get("extras"):
        yield Caveat.of(
            "no_inputs",
            "{count:,} of {questions:,} questions to {model!r} lack the earnings date, its consensus or the sector,"
            " which are known only for the days on which they were fetched",
            "expect other votes on paper, where questions have them",
            count=count,
            questions=questions,
            model=model,
        )
