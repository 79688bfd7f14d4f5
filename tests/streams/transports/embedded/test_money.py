"""A paper book in two currencies, through a night and a crash."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from quorum.schemas.book.costs import Interest
from quorum.schemas.events.accounting import PositionChanged
from tests.support.agents.builders import at
from tests.support.streams.transports.embedded.rig import BOOK, running


@pytest.mark.slow
def test_a_night_is_booked_once_and_audited(tmp_path: Path) -> None:
    venue = replace(BOOK.venue, interest={"BTC": Interest(credit_pct=3.65)}, borrow_pct=0, debit_pct=0)
    book = replace(BOOK, currency="BTC", venue=venue)
    with running(book, (at(0) // NS_PER_DAY + 1) * NS_PER_DAY - 60 * NS_PER_S) as rig:
        for seconds in (50, 15, 5):
            rig.trade(seconds)
            rig.restart()
        changes = rig.events(PositionChanged)
        (night,) = (each for each in changes if each.reason == "interest")
        assert night.balances
        assert night.realised_pnl == round(night.balances["BTC"] / 10_001, 8)
        assert any(each.rate for each in changes)
        rig.audit(tmp_path / "session")
