"""Law: whoever splits examples by time keeps just those whose outcome was known before the next period began."""

from random import Random

import numpy as np
import pytest

from quorum.reports.purging import PURGED, purged_split, start_of_newest
from quorum.research.learning.data.examples import SPLITS, TrainingExample
from quorum.research.learning.data.splitting import split_examples
from quorum.research.splits import walk_forward
from tests.support.system.bugs import Bug, planted

BUGS = {"keeps-a-tie": Bug("", 0, "reports.purging", 'known_at), side="right"', 'known_at), side="left"')}


def expected_period(began_at, known_at, starts):
    if any(began_at < start <= known_at for start in starts):
        return PURGED
    return sum(start <= began_at for start in starts)


def check(seed):
    random = Random(seed)
    began_at = sorted(random.randint(1, 40) for _ in range(60))
    known_at = [time + random.randint(0, 6) for time in began_at]
    starts = sorted(random.sample(range(5, 40), 2))
    expected = [expected_period(*times, starts) for times in zip(began_at, known_at, strict=True)]
    assert purged_split(began_at, known_at, starts).tolist() == expected

    examples = [
        TrainingExample(
            kind="outcome", prompt=f"{number}", answer="", source="", events=(), at=times[0], until=times[1]
        )
        for number, times in enumerate(zip(began_at, known_at, strict=True))
    ]
    splits, _ = split_examples(examples, *starts)
    periods = {example.prompt: SPLITS.index(name) for name in SPLITS for example in splits[name]}
    assert [periods.get(example.prompt, PURGED) for example in examples] == expected

    # The days of a sweep are examples whose outcome reaches `purge` days ahead.
    days = np.arange(50)
    purge = random.randint(0, 4)
    for split in walk_forward(len(days), 20, 7, purge=purge, anchored=True):
        assert split.train.tolist() == days[purged_split(days, days + purge, split.test[:1]) == 0].tolist()


@pytest.mark.parametrize("seed", range(10))
def test_every_split_purges_alike(seed):
    check(seed)


def test_finds_an_outcome_that_is_known_just_as_the_next_period_begins():
    with planted("keeps-a-tie", BUGS), pytest.raises(AssertionError):
        check(0)


@pytest.mark.parametrize(("count", "share", "start"), [(100, 0.07, 93), (10, 0.25, 7), (10, 0, None), (0, 0.2, None)])
def test_the_newest_share_is_rounded_up(count, share, start):
    assert start_of_newest(range(count), share) == start
