"""Compares the outcomes of a sweep: ranks the settings and finds parameters that made no difference."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from quorum.reports.measures.outcome import Outcome

HOW_RANKED = "Ranked by end equity; a run that stopped trading early, or never traded, ranks below all others."
_FIGURES = ("orders", "fills", "breakers", "fees", "end_equity", "metrics")


def ranked(outcomes: Iterable[Outcome]) -> list[Outcome]:
    """Sort the outcomes that did not fail, as `HOW_RANKED` describes."""
    done = [outcome for outcome in outcomes if not outcome.failure]
    return sorted(done, key=lambda outcome: (not outcome.traded_to_the_end, -outcome.end_equity))


def _are_alike(outcomes: Sequence[Outcome]) -> bool:
    first = outcomes[0]
    return all(getattr(one, name) == getattr(first, name) for one in outcomes[1:] for name in _FIGURES)


def without_effect(outcomes: Sequence[Outcome]) -> Iterator[str]:
    """Yield a sentence for each parameter whose values all gave the same figures, with the reason if it is known."""
    done = [outcome for outcome in outcomes if not outcome.failure]
    for place in done[0].setting if done else ():
        groups: dict[tuple[object, ...], list[Outcome]] = {}
        for outcome in done:
            others = tuple(value for name, value in outcome.setting.items() if name != place)
            groups.setdefault(others, []).append(outcome)
        if len(groups) < len(done) and all(map(_are_alike, groups.values())):
            reasons = {outcome.unused.get(place, "") for outcome in done}
            why = reasons.pop() if len(reasons) == 1 else ""
            yield f"{place} changed nothing: {why or 'all its values gave the same figures'}."


def sweep_caveats(outcomes: Sequence[Outcome]) -> Iterator[str]:
    """Yield what to know before quoting a sweep. A caveat that several runs have is worded as for the best."""
    yield from without_effect(outcomes)
    yield from {kind: text for one in ranked(outcomes)[::-1] for kind, text in one.unmodeled.items()}.values()
    for name in sorted({name for outcome in outcomes for name in outcome.unfunded}):
        yield (
            f"{name} was held at funding times without a rate, and paid nothing then; see"
            " `quorum data download funding`."
        )
