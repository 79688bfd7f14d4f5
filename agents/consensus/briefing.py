"""Decides what each voter gets of a question: its role, its inputs, and whose opinions it hears.

A question has one shared prompt. A `Brief` says how that prompt is changed for one model.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from quorum.agents.consensus.prompt import digest_of
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import Brief, OpinionPart, PromptPart, QuestionAsked, TextPart
from quorum.schemas.voter_inputs import INPUTS


def with_prompt_changes_per_model(book: Book, draft: QuestionAsked) -> QuestionAsked:
    """Return a question with a `Brief` (a change to the shared prompt) for each model that is asked differently."""
    briefs = [_brief_for(book, model, draft.prompt) for model in draft.models]
    return replace(draft, briefs=tuple([brief for brief in briefs if brief]))


def prompt_of(book: Book, model: str, prompt: Sequence[PromptPart]) -> tuple[PromptPart, ...]:
    """Return the version of a prompt that one model sees, after its role and its choice of inputs are applied."""
    brief = _brief_for(book, model, prompt)
    return brief.applied_to(prompt) if brief else tuple(prompt)


def _brief_for(book: Book, model: str, prompt: Sequence[PromptPart]) -> Brief | None:
    """Return how a question's shared prompt changes for one model, or None if the model sees it as it is."""
    settings = book.models[model]
    model_template = book.own_prompt(model)
    template = model_template or book.analysts.prompt

    # The shared prompt may have texts for another model's template, although this one has no placeholder for them.
    hides_texts = False
    if template is not None and "texts" not in template.shows:
        hides_texts = any(type(section) is TextPart for section in prompt)

    # In a second round the prompt ends with the voters' opinions, and each model may see different ones.
    has_opinions = type(prompt[-1]) is OpinionPart
    has_custom_wording = bool(settings.role or model_template)
    sees_less = settings.inputs != INPUTS or hides_texts
    if not (has_custom_wording or sees_less or has_opinions):
        return None

    brief = Brief(
        model=model,
        role=settings.role,
        inputs=tuple([name for name in INPUTS if name in settings.inputs]),
        text=model_template.text if model_template else "",
        hides_texts=hides_texts,
    )
    return replace(brief, prompt_sha256=digest_of(brief.applied_to(prompt)))
