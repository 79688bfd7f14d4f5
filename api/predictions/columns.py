"""Each model's answers and outcomes as columns, so that a year of them is filtered in milliseconds."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from quorum.api.sharing import Derived
from quorum.reports.measures.scorecard import OUTCOME, Table, outcome_row, table_of
from quorum.schemas.base import Event
from quorum.schemas.events.accounting import VOTE_NAME, OutcomeMeasured
from quorum.schemas.events.decisions import ConsensusFailed, ConsensusReached
from quorum.schemas.events.verdicts import NOTHING, VerdictFailed, VerdictGiven

_ANSWER = {"at": "i8", "symbol": "i2", "result": "i2", "latency_ms": "f8", "prompt": "f8", "reply": "f8", "cost": "O"}


class Columns(NamedTuple):
    """Tables by model, the vote last. Each is sorted by `at`, the time of the answer."""

    symbols: list[str]
    """Instruments, by their code in the column `symbol`."""
    results: list[str]
    """Actions and reasons of failure, by their code in the column `result`."""
    answers: dict[str, Table]
    outcomes: dict[str, Table]


def columns_of(events: Sequence[Event]) -> Columns:
    """Build the columns from verdicts, votes and outcomes."""
    symbols: dict[str, int] = defaultdict(lambda: len(symbols))
    results: dict[str, int] = defaultdict(lambda: len(results))
    answers: dict[str, list[tuple[object, ...]]] = defaultdict(list)
    outcomes: dict[str, list[tuple[object, ...]]] = defaultdict(list)
    for event in events:
        at = event.observed_at
        if isinstance(event, VerdictGiven | VerdictFailed):
            result = results[event.action if isinstance(event, VerdictGiven) else event.reason]
            usage = (event.latency_ms, event.prompt_tokens, event.reply_tokens, event.cost_usd)
            answers[event.model].append((at, symbols[event.instrument], result, *usage))
        elif isinstance(event, ConsensusReached | ConsensusFailed):
            result = results[event.action if isinstance(event, ConsensusReached) else event.reason]
            answers[VOTE_NAME].append((at, symbols[event.instrument], result, 0, 0, 0, NOTHING))
        elif isinstance(event, OutcomeMeasured):
            outcomes[event.model].append(outcome_row(event, symbols[event.instrument]))
    names = sorted({*answers, *outcomes}, key=lambda name: (name == VOTE_NAME, name))
    tables = {name: table_of(outcomes[name], OUTCOME) for name in names}
    return Columns(list(symbols), list(results), {name: table_of(answers[name], _ANSWER) for name in names}, tables)


COLUMNS = Derived(columns_of, VerdictGiven, VerdictFailed, ConsensusReached, ConsensusFailed, OutcomeMeasured)


def between(table: Table, start: int, end: int) -> Table:
    """Return the rows from `start` to just before `end`, without copying them."""
    rows = slice(*table["at"].searchsorted((start, end)))
    return {name: column[rows] for name, column in table.items()}


def where(table: Table, name: str, code: int) -> Table:
    """Return the rows that have this code in a column."""
    rows = table[name] == code
    return table if rows.all() else {key: column[rows] for key, column in table.items()}
