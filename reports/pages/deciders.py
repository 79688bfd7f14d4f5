"""Says who made a run's decisions, so that a result is not credited to models that did not vote."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from quorum.reports.measures.answers import Coverage, in_words
from quorum.reports.measures.decisions import ModelRecord, QuestionRecord
from quorum.schemas.book.book import Book


def decided_by(book: Book, questions: QuestionRecord | None) -> str:
    """Return one sentence on who decided; empty if the book asks no models. `questions` is None without a full log."""
    voters, agree, rule = book.analysts.models, book.consensus.agree, book.strategy.rule
    if not voters:
        return ""
    vote = f"the vote of {agree} of {len(voters)} voters"
    if len(voters) == 1:
        reads = ", which reads only prices" if book.models[voters[0]].kind == "trend" else ""
        vote = f"the only voter, {voters[0]}{reads}"
    name = rule if isinstance(rule, str) else rule.file
    joined = "with a veto by" if book.strategy.mode == "advisory" else "together with"
    who = f"Decided by {vote}" if name == "none" else f"Decided by the rule {name}, {joined} {vote}"
    if questions is None:
        return f"{who}."
    asked = sum(questions.consensus.values()) + sum(questions.none.values()) + questions.screened
    signals = questions.consensus.get("BUY", 0) + questions.consensus.get("SELL", 0)
    backers = ", ".join(f"{voter} {questions.backed.get(voter, 0):,}" for voter in voters)
    backed = f" (backed by {backers})" if signals and len(voters) > 1 else ""
    return f"{who}: {signals:,} of {asked:,} questions ended in BUY or SELL{backed}."


def of_failures(
    book: Book, questions: QuestionRecord | None, models: Mapping[str, ModelRecord] | None, facts: Mapping[str, object]
) -> Iterator[str]:
    """Yield a caveat for each model that failed or was late, and one if the fallback decided in their place."""
    covered = msgspec.convert(facts.get("coverage") or {}, dict[str, Coverage])
    counts, late = _counts(models, covered), {name: count for name, count in covered.items() if count.late}
    failing = {name: count for name, count in counts.items() if count.failed}
    for name, count in failing.items():
        reasons = ", ".join(f"{number:,} {in_words(reason)}" for reason, number in sorted(count.failed.items()))
        detail = f" The first failure: {count.first_failure.rstrip('.')}." if count.first_failure else ""
        failed = sum(count.failed.values())
        yield f"The model {name!r} failed {failed:,} of {count.requests:,} questions ({reasons}).{detail}"
    for name, count in late.items():
        yield f"The model {name!r} answered {count.late:,} of {count.requests:,} questions after analysts.deadline_s."
    fallback = book.consensus.fallback
    if questions is not None and questions.fallbacks:
        decided = sum(questions.consensus.values())
        yield (
            f"The fallback {fallback!r} decided {questions.fallbacks:,} of {decided:,} votes alone, because other"
            " voters failed or were late. That part of the result is not theirs."
        )
    elif questions is None and fallback and (failing | late).keys() - {fallback}:
        yield f"The fallback {fallback!r} decided alone where that left no quorum; --log full counts how often."


def of_fallback(book: Book) -> dict[str, str]:
    """Return the caveat, by its kind, of a run that does not count its votes although a fallback may decide them."""
    fallback = book.consensus.fallback
    if not fallback or not any(book.models[name].is_outside for name in book.analysts.models):
        return {}
    return {
        "fallback": f"The fallback {fallback!r} decides alone where other voters fail or are late. Only `quorum replay`"
        " counts how often."
    }


def _counts(models: Mapping[str, ModelRecord] | None, covered: Mapping[str, Coverage]) -> Mapping[str, Coverage]:
    """Return the counts of the log, which an audit verifies, or without a full log those of the gateway."""
    if models is None:
        return covered
    return {
        name: Coverage(
            requests=record.verdicts + sum(record.failed.values()),
            failed=record.failed,
            first_failure=covered.get(name, Coverage()).first_failure,
        )
        for name, record in models.items()
    }
