"""Companies are found by the names that people use, also as GDELT spells them, and nothing else is."""

import pytest

from quorum.schemas.press_names import Mentions, press_names


@pytest.mark.parametrize(
    ("ticker", "registered", "about_it", "about_others"),
    [
        ("DIS", "The Walt Disney Company", "Disney names a new chief", "Walt Example sells his shares"),
        ("GOOGL", "Alphabet Inc.", "Google cloud revenue soars", "The alphabet soup of funds"),
        ("TSM", "Taiwan Semiconductor Manufacturing Company Limited", "TSMC lifts prices", "Taiwan stocks fall"),
        ("MMM", "3M Company", "3M settles a lawsuit", "Startup raises $3M , rival gets 1 . 3M users"),
        ("T", "AT&T Inc.", "AT & T adds subscribers", "At the close , T - Mobile leads"),
        ("T", "AT&T Inc.", "Dividend stocks : $T", "Mr T buys stocks"),
        ("HD", "The Home Depot, Inc.", "Home Depot cuts its outlook", "Home prices rise in HD"),
        ("BAC", "Bank of America Corporation", "BofA beats estimates", "Bank of Japan holds rates"),
        ("MCD", "McDonald's Corporation", "How McDonald Returned $79 Billion", "Donald buys a farm"),
        ("KO", "The Coca-Cola Company", "Coca - Cola raises prices", "Steel mills pay more for coke"),
        ("PG", "The Procter & Gamble Company", "Procter and Gamble trims jobs", "A gamble on rates"),
        ("TGT", "Target Corporation", "Target shares slide", "Analyst Raises Acme Price Target"),
        ("NOW", "ServiceNow, Inc.", "ServiceNow ( NOW ) rises", "BUY NOW , says a newsletter"),
        ("NRVN", "Norvane Technologies Inc.", "Norvane wins an order", "Technologies that will win"),
        ("GMX", "General Motors Systems Ltd", "General Motors Systems recalls vans", "General strike in France"),
    ],
)
def test_a_headline_names_the_company(ticker: str, registered: str, about_it: str, about_others: str) -> None:
    mentions = Mentions(ticker, press_names(ticker, registered))
    assert (mentions.find(about_it) is not None, mentions.find(about_others)) == (True, None)


def test_the_users_aliases_replace_ours() -> None:
    assert press_names("GOOGL", "Alphabet Inc.", ["Waymo"]) == ("Alphabet", "Waymo")
    assert press_names("GOOGL", "Alphabet Inc.", []) == ("Alphabet",)
