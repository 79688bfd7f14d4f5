"""Arbitrary records on input topics never stop a book, take long, or make a desk emit unreadable events."""

from collections import Counter
from functools import partial

from tests.support.fuzz.topics import Cluster, cases
from tests.support.patience import cpu_limit
from tests.support.tiers import sized

MAX_WORK = 10
"""Processor time of a case, in the reference jobs of `cpu_limit`."""
LIFE = 400
"""Number of records before a new book starts."""


def test_no_record_on_an_input_topic_stops_a_book() -> None:
    seen = Counter[str]()
    cluster = Cluster()
    for number, case in enumerate(cases(seed=1, count=sized(1_200, nightly=4_000))):
        if number % LIFE == 0 or cluster.host.running.is_retired:
            cluster = Cluster()
        try:
            seen[cpu_limit(MAX_WORK, partial(cluster.play, case))] += 1
        except Exception as error:
            raise AssertionError(f"case {number}: {case}") from error
    assert min(seen[what] for what in ("refused", "taken", "unread")) > sized(5, nightly=40), seen
