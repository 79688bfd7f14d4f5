"""Adapts a question to a person who asks at a time of their own, about an account of their own.

A scheduled question follows a bar, at a fixed interval, with texts that have just arrived. None of that holds here.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from quorum.agents.desk import Desk
from quorum.agents.instrument import InstrumentState
from quorum.market.frame import BAR
from quorum.schemas.events.control import AnalysisRequested
from quorum.schemas.events.parts import AccountPart, TermsPart
from quorum.schemas.events.verdicts import PromptPart, TextPart


def as_requested(
    desk: Desk, instrument: InstrumentState, parts: Sequence[PromptPart], request: AnalysisRequested
) -> Iterator[PromptPart]:
    """Yield a question's parts with the request's account, the state of the session, and exact times."""
    market = instrument.market
    # If the last price is a tick's, the close of the last bar is shown beside it.
    is_between_bars = market.row is not None and market.row[0] != BAR
    last_close = market.close if is_between_bars and market.close > 0.0 else None
    delays_s = {each.id: each.delay_s for each in desk.texts.quoted}

    for part in parts:
        if type(part) is AccountPart and request.account:
            yield request.account
        elif type(part) is TermsPart:
            yield replace(part, every_min=0, last_asked_at=request.last_asked_at, last_close=last_close)
        elif type(part) is TextPart:
            yield replace(part, delay_s=delays_s.get(part.cites, part.delay_s))
        else:
            yield part
