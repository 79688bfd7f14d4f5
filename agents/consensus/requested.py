"""Adapts a question to a person who asks at a time of their own, about an account of their own.

A scheduled question follows a bar, at a fixed interval, with texts that have just arrived. None of that holds here.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from quorum.agents.instrument import InstrumentState
from quorum.agents.state.ingestion import Texts
from quorum.market.frame import BAR
from quorum.schemas.events.control import AnalysisRequested
from quorum.schemas.events.parts import AccountPart, TermsPart
from quorum.schemas.events.verdicts import PromptPart, TextPart


def adapt_to_personal_request(
    texts: Texts, instrument: InstrumentState, sections: Sequence[PromptPart], request: AnalysisRequested
) -> Iterator[PromptPart]:
    """Yield a prompt's sections, adapted to a person who asks off schedule and about an account of their own."""
    # The person may ask between two bars. The last bar's close is then shown beside the last tick's price.
    market = instrument.market
    is_between_bars = False
    if market.row is not None:
        last_event_kind, *_ = market.row  # the last bar, trade or quote
        is_between_bars = last_event_kind != BAR
    last_close = market.close if is_between_bars and market.close > 0.0 else None

    # A text's delay is the time from its publication to its arrival. A scheduled question shows a short one as 0, so
    # that a replay builds the same prompt. This one shows it exactly.
    delay_s_by_text = {text.id: text.delay_s for text in texts.quotable}

    for section in sections:
        if type(section) is AccountPart and request.account:
            yield request.account
        elif type(section) is TermsPart:
            # This section tells the voters how often they are asked, but no next question is scheduled.
            yield replace(section, every_min=0, last_asked_at=request.last_asked_at, last_close=last_close)
        elif type(section) is TextPart:
            yield replace(section, delay_s=delay_s_by_text.get(section.cites, section.delay_s))
        else:
            yield section
