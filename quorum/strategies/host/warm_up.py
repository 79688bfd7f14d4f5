"""Warms up a strategy's indicators on past data. The strategy itself is first called on the next bar.

The past may span years of bars of many instruments, with their series and dividends. So the operator's machine computes
the inputs of a live book, and the journal carries the resulting numbers.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from quorum.agents.state.snapshot import unpack
from quorum.market.frame import Frame
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.corporate_actions import DELISTINGS, CorporateActionTaken
from quorum.strategies.host.errors import described
from quorum.strategies.host.inputs import Learned, SavedInputs, StrategyInputs
from quorum.strategies.host.playback import Playback


def learned(
    inputs: StrategyInputs, frames: Iterable[Frame], actions: Sequence[CorporateActionTaken], now: int
) -> SavedInputs:
    """Run a strategy's indicators over split-adjusted past data, and return their state.

    Raises ValueError if one fails.
    """
    past = Playback(inputs.desk.book, inputs.parameters)
    if inputs.rows and past.inputs.rows:
        past.inputs.rows.most = inputs.rows.most
    try:
        past.run(frames, [*in_latest_shares(actions)][::-1])
        deque(past.wait_until(now), 0)
    except QuorumError:
        raise
    except Exception as error:  # noqa: BLE001 - whatever a user's indicator raises
        raise ValueError(described(error)) from None
    past.inputs.published.read_archive(now)

    # A delisted instrument counts as never listed, so that its id can return.
    saved = past.inputs.saved()
    for instrument in past.desk.instrument_list:
        market = instrument.market
        if any(at >= market.priced_at for kind, at in market.actions.items() if kind in DELISTINGS):
            del saved.instruments[instrument.name]
    return saved


def in_latest_shares(actions: Sequence[CorporateActionTaken]) -> Iterator[CorporateActionTaken]:
    """Yield the corporate actions other than splits, newest first, with their amounts adjusted for all later splits."""
    shares: dict[str, float] = {}
    for each in reversed(actions):
        if each.action == "split":
            shares[each.key] = shares.get(each.key, 1.0) * each.per_share
        else:
            yield replace(each, per_share=each.per_share / shares.get(each.key, 1.0))


def adopt(inputs: StrategyInputs, series: bytes) -> str:
    """Load precomputed indicator state, the encoded `SavedInputs` in `series`, into a strategy's `inputs`.

    An instrument takes it only if that shortens its warm-up or lengthens its history. Return why the state could not be
    used, or an empty string.
    """
    own = inputs.saved()
    trial = StrategyInputs(inputs.desk, inputs.parameters)
    try:
        given = unpack(series, SavedInputs)
        trial.restore(given)
        states = given.instruments.values()
        fits = given.bar_s == own.bar_s and all([*state.values] == inputs.graph.keys for state in states)
    except ValueError, msgspec.DecodeError:
        fits = False
    if not fits:
        return "the history was computed for other settings"

    past = trial.saved()
    waits = inputs.bars_needed()
    waits_after = trial.bars_needed()
    problem = ""
    for index, (name, mine) in enumerate(own.instruments.items()):
        theirs = past.instruments[name]
        for key, (about, value) in theirs.published.items():
            own_about, _ = mine.published.get(key, (None, None))
            if own_about is None or about > own_about:
                mine.published[key] = about, value

        # The shorter warm-up wins, and in a tie the longer history.
        if (waits_after[index], -_length(theirs)) < (waits[index], -_length(mine)):
            if mine.shares == 1.0:
                own.instruments[name] = _joined(inputs, theirs, mine)
            else:
                problem = f"the strategy counts {name} in shares from before a split, unlike the history"
    inputs.restore(own)
    return problem


def _length(learned: Learned) -> int:
    """Return the size in bytes of an instrument's saved bars, by which the lengths of two histories are compared."""
    return sum(map(len, (*learned.history.values(), *learned.rows.values())))


def _joined(inputs: StrategyInputs, past: Learned, own: Learned) -> Learned:
    """Return an instrument's state with the indicators and history of the warm-up, but with its own position.

    The warm-up's unfinished longer bars are left out if their time is over, because a rule must not answer them.
    """
    graph = inputs.graph
    now_s = inputs.desk.now // NS_PER_S
    held = {key: own.values[key] for key, node in zip(graph.keys, graph.nodes, strict=True) if node.kind == "position"}
    bars = [bar for bar in (own.last, past.last) if bar and bar.start < now_s]
    return replace(
        own,
        values=past.values | held,
        last=max(bars, key=lambda bar: bar.start, default=None),
        forming=own.forming | {length_s: bar for length_s, bar in past.forming.items() if bar and bar.end > now_s},
        history=past.history,
        rows=past.rows,
        dividend=past.dividend,
    )
