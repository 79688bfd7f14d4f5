"""Decides what each voter gets of a question: its role, its inputs, and whose opinions it hears."""

from collections.abc import Sequence

from msgspec.structs import replace

from quorum.agents.consensus.prompt import digest_of
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import Brief, OpinionPart, PromptPart, QuestionAsked, TextPart
from quorum.schemas.voter_inputs import INPUTS


def briefed(book: Book, draft: QuestionAsked) -> QuestionAsked:
    """Return a question with a `Brief` (a change to the prompt) for each model that is asked differently."""
    briefs = tuple([brief for model in draft.models if (brief := _brief(book, model, draft.prompt))])
    return replace(draft, briefs=briefs)


def prompt_of(book: Book, model: str, prompt: Sequence[PromptPart]) -> tuple[PromptPart, ...]:
    """Return the version of a prompt that one model sees, after its role and its choice of inputs are applied."""
    brief = _brief(book, model, prompt)
    return brief.applied_to(prompt) if brief else tuple(prompt)


def _brief(book: Book, model: str, prompt: Sequence[PromptPart]) -> Brief | None:
    """Return how a prompt changes for a model, or None if it does not."""
    settings = book.models[model]
    # In a second round the prompt ends with the voters' opinions, and each model may see different ones.
    has_opinions = type(prompt[-1]) is OpinionPart
    own_prompt = book.own_prompt(model)
    template = own_prompt or book.analysts.prompt
    hides_texts = (
        template is not None and "texts" not in template.shows and any(type(part) is TextPart for part in prompt)
    )
    if not (settings.role or own_prompt or hides_texts or has_opinions) and settings.inputs == INPUTS:
        return None

    brief = Brief(
        model=model,
        role=settings.role,
        inputs=tuple([each for each in INPUTS if each in settings.inputs]),
        text=own_prompt.text if own_prompt else "",
        hides_texts=hides_texts,
    )
    return replace(brief, prompt_sha256=digest_of(brief.applied_to(prompt)))
