"""Tells the demo's run as a story. Every headline, vote and figure in it is read from the run's log."""

import csv
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from textwrap import shorten, wrap

from quorum.replay.audit.log import Audited
from quorum.reports.pages.compare import Finished
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.events.decisions import (
    BreakerTripped,
    ConsensusFailed,
    ConsensusReached,
    NewsFlagged,
    TradeApproved,
    TradeRejected,
)
from quorum.schemas.events.texts import NewsPublished
from quorum.schemas.events.verdicts import QuestionAsked, TextPart, VerdictGiven
from quorum.schemas.topics import TOPIC_OF

WIDTH = 100
REASON_CHARS = 150
INTRODUCTION = (
    "Quillmere makes batteries for ferries. It is invented, and so are its prices and its news. Each morning three"
    " voters say BUY, SELL or HOLD, and two must agree. `analyst` and `sceptic` are one small language model"
    " (SmolLM2-1.7B) in two roles. Its answers are real, recorded earlier and unedited, so some are odd. `finance` only"
    " counts good and bad words."
)


class DemoStory:
    """The chapters of the demo. It relies on the shipped answers, in which each of these events occurs."""

    def __init__(self, folder: Path, audited: Audited) -> None:
        self._run = RunDir(folder, is_trusted=True)
        self._summary = Finished.read(folder).summary
        self._audited = audited

    def chapters(self) -> Iterator[tuple[str, list[str]]]:
        """Yield each heading with its lines."""
        yield "Language models vote on trades, and limits have the last word", wrap(INTRODUCTION, WIDTH)

        entry = next(each for each in self._events(TradeApproved) if not each.reduce_only)
        deciding = [each for each in self._events(ConsensusReached) if each.seq <= entry.seq][-1]
        yield "1. The voters read the news, and disagree", self._first_split()
        yield "2. They agree to buy, and a limit cuts the order", [*self._vote(deciding), *self._cut(entry)]
        yield "3. A planted instruction moves nothing", self._injection()
        yield "4. A circuit breaker overrules the vote", self._breaker()
        yield "5. The result, and the audit", self._result()

    def _first_split(self) -> list[str]:
        results: list[ConsensusReached | ConsensusFailed] = [*self._events(ConsensusFailed)]
        results += self._events(ConsensusReached)
        results.sort(key=lambda each: each.seq)
        return self._vote(next(each for each in results if {"BUY", "SELL"} <= {vote.action for vote in each.votes}))

    def _cut(self, entry: TradeApproved) -> list[str]:
        clamp = entry.clamps[-1]
        return _paragraph(
            f"A BUY asks for as many shares as the account can pay for, here {clamp.before:,.0f} USD. But the limit"
            f" `{clamp.limit}` allows only {clamp.value:.0f} % of the account in one stock, so the order is cut to"
            f" {clamp.after:,.0f} USD."
        )

    def _injection(self) -> list[str]:
        flagged = next(each for each in self._events(NewsFlagged) if each.reason == "injection")
        return [
            *_paragraph(f'{_day(flagged)}, {flagged.source}: "{flagged.excerpt}"'),
            *_paragraph(
                "A check holds this text back, so no model sees it. Such checks miss some attacks, which is why the"
                " limits do not depend on the models."
            ),
        ]

    def _breaker(self) -> list[str]:
        trip = next(self._events(BreakerTripped))
        refusal = next(each for each in self._events(TradeRejected) if each.seq > trip.seq)
        overruled = [each for each in self._events(ConsensusReached) if each.seq <= refusal.seq][-1]
        return [
            *_paragraph(
                f"{_day(trip)}: after a fire on a ferry, the price falls {trip.value:.1f} % in a day. That is more than"
                f" {trip.limit:g} %, so the breaker `{trip.rule}` forbids buying for three days."
            ),
            *self._vote(overruled, has_reasons=False),
            *_paragraph("The stop-loss has sold the shares by now, but the breaker refuses to buy them back."),
        ]

    def _result(self) -> list[str]:
        own = self._summary.metrics
        holding = self._summary.buy_and_hold
        return [
            *self._trades(),
            *_paragraph(
                f"The account returned {own['total_return_pct']:+.1f} % in a month, and was"
                f" {own['gross_exposure_pct']:.0f} % invested on average. Buying and holding returned"
                f" {holding['total_return_pct']:+.1f} %. The model is small and the market is invented, so this proves"
                " no edge."
            ),
            *_paragraph(
                f"The audit has rebuilt all {self._audited.derived_events:,} events that Quorum derived, such as votes"
                " and orders, from the recorded inputs. Every byte is equal."
            ),
        ]

    def _trades(self) -> Iterator[str]:
        with (self._run.root / "round_trips.csv").open(encoding="utf-8") as file:
            for trade in csv.DictReader(file):
                bought = _date(datetime.fromisoformat(trade["opened_at"]))
                sold = _date(datetime.fromisoformat(trade["closed_at"]))
                cause = "at its stop-loss" if trade["exit_reason"].startswith("stop") else "on a vote to SELL"
                yield f"    bought on {bought}, sold on {sold} {cause}: {float(trade['net_pnl']):+,.0f} USD"

    def _vote(self, result: ConsensusReached | ConsensusFailed, *, has_reasons: bool = True) -> list[str]:
        """Return the lines of one vote: its first headline, each answer, and the outcome."""
        question = next(each for each in self._events(QuestionAsked) if each.question == result.question)
        cited = next(part.cites for part in question.prompt if isinstance(part, TextPart))
        article = self._run.pick(JOURNAL, [cited], NewsPublished)[cited]
        lines = _paragraph(f'{_day(result)}, {article.source}: "{article.title}"')

        verdicts = self._run.pick(JOURNAL, [vote.verdict for vote in result.votes], VerdictGiven)
        for vote in result.votes:
            label = f"    {vote.model:8} {vote.action:4}  "
            if vote.verdict not in verdicts:
                lines.append(f"    {vote.model:8}       (not needed: the other two had already agreed)")
            elif has_reasons:
                reason = _short_reason(verdicts[vote.verdict])
                lines += wrap(reason, WIDTH, initial_indent=label, subsequent_indent=" " * len(label))
            else:
                lines.append(label.rstrip())

        if isinstance(result, ConsensusFailed):
            return [*lines, "  No two voters agree, so nothing is traded."]
        return [*lines, f"  {result.agree} of {result.of} say {result.action}."]

    def _events[E: Event](self, kind: type[E]) -> Iterator[E]:
        return self._run.events(TOPIC_OF[kind], kind)


def _paragraph(text: str) -> list[str]:
    return wrap(text, WIDTH, initial_indent="  ", subsequent_indent="  ")


def _short_reason(verdict: VerdictGiven) -> str:
    if verdict.model == "finance":
        return f"({', '.join(verdict.key_factors[:1])})"
    first_sentence = re.split(r"(?<=\.) ", verdict.reasoning, maxsplit=1)[0]
    return shorten(first_sentence, REASON_CHARS, placeholder=" …")


def _day(event: Event) -> str:
    return _date(datetime.fromtimestamp(event.observed_at // NS_PER_S, UTC))


def _date(time: datetime) -> str:
    return f"{time.day} {time:%B}"
