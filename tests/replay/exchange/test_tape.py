"""The tape skips most rows, and still shows what a loop over all of them does."""

from random import Random
from unittest.mock import patch

import numpy as np
import pytest

from quorum.agents.state.snapshot import NEVER
from quorum.market.frame import BAR, QUOTE, TRADE, Frame
from quorum.replay.exchange.state import RANGE, VOLUME, Seen
from quorum.replay.exchange.tape import Tape, is_covered, is_quoted
from quorum.schemas.base import NS_PER_DAY, NS_PER_MIN, NS_PER_S

START = 20_000 * NS_PER_DAY
MINUTES = [(BAR, NS_PER_MIN)]
DAYS = [(BAR, NS_PER_DAY)]
TRADES = [(TRADE, 0)]
QUOTES = [(QUOTE, 0)]
FEEDS = MINUTES, DAYS, TRADES, QUOTES, TRADES + QUOTES, 9 * TRADES + QUOTES, MINUTES + DAYS, MINUTES + TRADES + QUOTES
BAR_NS = 60 * 10**9


def see(all_seen: list[Seen], frame: Frame, row: int, day_offsets: list[int]) -> None:
    kind, i, number, at, _, values = (column[row].tolist() for column in frame.columns)
    seen = all_seen[i]
    starts_at, length_ns = (number, int(values[5])) if kind == BAR else (at, 0)
    if kind == BAR and is_covered(seen, starts_at, length_ns):
        return
    if kind != BAR and at // BAR_NS < seen.last_at // BAR_NS:
        return
    if kind != TRADE or not is_quoted(seen, at):
        seen.source = kind
        seen.unquoted_since = 0
    elif seen.unquoted_since == 0:
        seen.unquoted_since = at
    bits = VOLUME * (values[4] > 0) | RANGE * (values[1] > values[2])
    seen.bars_have = seen.bars_have | bits if kind == BAR else 0
    if day_offsets[i] != NEVER and (starts_at >= seen.next_day_at or length_ns >= NS_PER_DAY):
        seen.previous_close = seen.last_price
        seen.next_day_at = starts_at - (starts_at - day_offsets[i]) % NS_PER_DAY + NS_PER_DAY
    if at > seen.last_at:
        seen.earlier_price = seen.last_price
    seen.last_price = {BAR: values[3], TRADE: values[0], QUOTE: (values[0] + values[1]) / 2}[kind]
    seen.last_at = at
    seen.next_at = at + length_ns
    seen.last_bar = values[:3]


def random_frame(random: Random, names: tuple[str, ...], now: int) -> Frame:
    """Return rows with equal times, late ones, gaps, and now and then a volume or a range."""
    feeds = random.choices(FEEDS, k=len(names))
    late = random.choice((0.0, 0.3))
    ints = []
    values = []
    for _ in range(random.choice((1, 20, 150, 300))):
        now += random.choices((0, 10, 60, 30_000), (20, 20, 4, 1))[0] * NS_PER_S
        i = random.randrange(len(names))
        at = now - (random.random() < late) * random.choice((10, 90)) * NS_PER_S
        kind, length_ns = random.choice(feeds[i])
        price = random.uniform(1, 100)
        has_range, has_volume = (random.random() < 0.04 for _ in range(2))
        ints.append((kind, i, at - length_ns, at, now))
        values.append((price, price + has_range, price, price + has_range / 4, has_volume, length_ns))
    kinds, instrument, number, occurred_at, observed_at = np.array(ints).T
    return Frame(names, kinds, instrument, number, occurred_at, observed_at, np.array(values))


@pytest.mark.parametrize("seed", range(150))
def test_a_read_shows_the_same_as_a_loop_over_every_row(seed: int) -> None:
    random = Random(seed)
    names = tuple("abcd"[: random.randint(1, 4)])
    now = START
    offsets = random.choices((NEVER, -300 * NS_PER_MIN), k=len(names))
    seen, expected = ([Seen(next_day_at=START + 5 * NS_PER_MIN) for _ in names] for _ in range(2))
    tape = Tape(seen, offsets, BAR_NS)
    for _ in range(5):
        frame = random_frame(random, names, now)
        hi = random.choice((0, len(frame) // 9))
        now = frame.observed_at.item(-1)
        while hi < len(frame):
            lo = hi
            hi = min(len(frame), hi + random.choice((0, 1, 2, 5, 12, 30, 90)))
            tape.add(frame, lo, hi)
            for row in range(lo, hi):
                see(expected, frame, row, offsets)
            if random.random() < 0.5:
                i = random.randrange(len(names))
                assert tape.read_one(i) == expected[i]
                seen[i].last_price = expected[i].last_price = expected[i].last_price / 2  # as a split does
            if random.random() < 0.5:
                assert tape.priced_at() == max(each.last_at for each in expected)
            if random.random() < 0.3:
                assert tape.read() == expected


@pytest.mark.parametrize("count", [1, 10, 500])
@pytest.mark.parametrize("feed", [MINUTES, TRADES, QUOTES + 3 * TRADES])
def test_an_order_reads_a_few_rows_however_many_have_passed(feed: list[tuple[int, int]], count: int) -> None:
    names = tuple(map(str, range(count)))
    step, instrument = np.divmod(np.arange(20_000), count)
    kind, length_ns = np.array(feed)[step % len(feed)].T
    at = START + step * NS_PER_MIN
    values = np.column_stack((np.ones((len(at), 5)), length_ns))
    tape = Tape([Seen() for _ in names], [NEVER] * count, BAR_NS)
    tape.add(Frame(names, kind, instrument, at - length_ns, at, at, values), 0, len(at))
    with patch.object(tape, "_see", wraps=tape._see) as spy:
        assert tape.priced_at() == tape.read_one(0).last_at == at[-1]
    assert spy.call_count <= 5
