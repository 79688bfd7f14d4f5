"""After any role was down, a book trades only what the newest signal, a stop or a command wants, at present prices.

Nor does a command or a fill that overtakes the backlog trip a breaker that would otherwise have stayed closed.
"""

import pytest

from tests.support.laws.outages import failure_of
from tests.support.system.bugs import Bug, planted
from tests.support.tiers import sized

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", sorted({111, 472, *range(sized(20, nightly=500))}))
def test_a_book_recovers_from_an_outage(seed):
    assert failure_of(seed) == ""


BUGS = {
    "one-clock": Bug("sequencer", 4, "streams.workers.sequencer.numbering", "is_overtaken=is_overtaken,", ""),
    "exit-never-expires": Bug("desk", 2, "agents.risk.decisions", "if is_exit_final(desk, instrument):", "if True:"),
    "desk-does-not-read-on": Bug("desk", 26, "streams.workers.desk.outbox", "if self._valid_until:\n", "if False:\n"),
    "paper-fills-at-an-old-price": Bug(
        "executor",
        64,
        "streams.workers.paper.market_time",
        "replace(row, observed_at=self.at)",
        "replace(row, occurred_at=row.observed_at + 10**10, observed_at=row.observed_at + 10**10)",
    ),
    "skipped-deadline-is-an-outage": Bug(
        "gateway", 19, "agents.breakers.voters", "if desk.breakers.watermark:", "if False:"
    ),
}


@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_breaks_the_law(name):
    first = BUGS[name].seed
    with planted(name, BUGS):
        assert any(map(failure_of, range(first, first + 100)))
