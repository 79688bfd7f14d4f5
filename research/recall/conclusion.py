"""Says what a careful person would conclude from a memory test, and when the data can't tell."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import msgspec

from quorum.research.recall.arms import MIN_CASES
from quorum.research.recall.measure import ClosedBook, Edges, Finding

Kind = Literal["memory", "skill", "both", "unclear"]
MAX_INVALID_SHARE = 0.2
"""Invalid answers are not random: a model that sees through the mask may answer in true prices."""


class Conclusion(msgspec.Struct, frozen=True, kw_only=True):
    """The source of a model's edge."""

    kind: Kind
    sentence: str
    cautions: list[str]
    finding: Finding


def conclude(finding: Finding) -> Conclusion:
    """Return the conclusion from a model's measurements."""
    kind, sentence = _judge(finding)
    return Conclusion(kind=kind, sentence=sentence, cautions=list(_cautions(finding)), finding=finding)


def _judge(finding: Finding) -> tuple[Kind, str]:
    before, after, memory = finding.before, finding.after, finding.memory
    if before is None or finding.invalid_share > MAX_INVALID_SHARE:
        return "unclear", f"{_unclear(finding.model, None)}: too few of its answers are valid."
    unclear = _unclear(finding.model, before)
    if after is None or memory is None:
        return "unclear", (
            f"{unclear}: that takes {MIN_CASES} questions after its cut-off, on prices that move; add newer data."
        )
    then, now = before.arms["recorded"], after.arms["recorded"]
    # Recall after the cut-off can fake skill, but it only makes the measured memory smaller.
    signs = _recall(after, finding.closed_after)
    knows_later = f"seems to know the time after its cut-off ({signs}); try a later cut-off."
    has_skill = not signs and now.low > 0 and after.timing.low > 0
    if memory.low > 0 and before.mask_loss.low > 0:
        said = (
            f"{finding.model} remembers: before its cut-off its edge is {then.value:+z.1f} bps per question, and memory"
            f" is worth {memory}, so do not trust a backtest of that time."
        )
        since = f"It keeps an edge of {now} after it." if has_skill else "No skill shows after it."
        return "both" if has_skill else "memory", f"{said} It also {knows_later}" if signs else f"{said} {since}"
    if signs:
        return "unclear", f"{unclear}: it {knows_later}"
    if has_skill:
        return "skill", (
            f"{finding.model} has an edge that is not memory: {now} bps per question after its cut-off, before costs."
            f" Before it, memory that the mask removes is {memory}."
        )
    return "unclear", (
        f"{unclear}: neither its edge after the cut-off, {now} bps per question, nor its memory, {memory}, stands out"
        " from chance and the market's drift. Four times the questions halve these intervals."
    )


def _unclear(model: str, before: Edges | None) -> str:
    """Return the start of an unclear conclusion. An edge that the mask takes away comes first."""
    if before is None or before.mask_loss.low <= 0:
        return f"The data can't tell skill from memory for {model}"
    return (
        f"Before its cut-off, {model} has an edge of {before.arms['recorded'].value:+z.1f} bps per question as recorded"
        f" and {before.arms['masked'].value:+z.1f} when masked. That is memory, or skill that needs what the mask"
        " hides. The data can't tell which"
    )


def _recall(edges: Edges | None, closed: ClosedBook | None) -> str:
    """Return the signs that a model knows a period, or an empty string."""
    signs = {
        "the true date improves its votes": edges.date_gain if edges else None,
        "its votes follow what happened after a wrong date": edges.decoy if edges else None,
        "it recalls days without seeing data": closed.edge if closed else None,
    }
    return "; ".join(sign for sign, figure in signs.items() if figure and figure.low > 0)


def _cautions(finding: Finding) -> Iterator[str]:
    if signs := _recall(finding.before, finding.closed_before):
        yield f"It seems to know the time before its cut-off: {signs}."
    if finding.masked_drop and finding.masked_drop.low > 0:
        yield (
            f"Even masked, its edge is {finding.masked_drop} bps higher before the cut-off: it sees through the mask,"
            " or the market has changed."
        )
    if finding.invalid_share:
        yield f"{100 * finding.invalid_share:.1f} % of the questions are left out for an invalid or late answer."
