"""The book acts on some reasons for a cancel. Executors and stored journals spell them out, so they never change."""

import pytest

from quorum.ledger.order_states import TRIGGERED_LOT_TOO_SMALL
from quorum.schemas.events import execution


def test_the_codes_keep_their_spelling():
    assert execution.PASSED == "the price has passed its stop or take-profit"
    assert execution.AT_LIMIT == "the position would be worth more than max_notional"
    assert execution.NO_CASH == "the cash pays for no more"
    assert execution.REMOVED == "the rule has removed it"
    assert execution.NO_ROOM == "max_notional or the balance leaves no room for it"
    assert execution.NO_POWER == "the account's buying power leaves no room for more"
    assert execution.OPPOSED == "the book holds the other side"
    assert TRIGGERED_LOT_TOO_SMALL == "too small to trade alone"


@pytest.mark.parametrize(
    ("reason", "explanation"),
    [("declined: no margin", "no margin"), ("declined: ", ""), ("the venue declined: busy", None), ("", None)],
)
def test_only_the_code_says_that_an_entry_is_declined(reason, explanation):
    assert execution.why_declined(reason) == explanation
