"""Books whose fields are each valid but contradict one another."""

import pytest

from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import BookError


@pytest.mark.parametrize(("instrument", "currency"), [("ETH/BTC@x", "USD"), ("BTC/USDT@x", "EUR"), ("X/EUR@x", "USD")])
def test_rejects_an_instrument_quoted_in_another_currency(instrument: str, currency: str) -> None:
    book = {"name": "b", "currency": currency, "instruments": [{"id": instrument}], "strategy": {"mode": "advisory"}}
    with pytest.raises(BookError, match=f"{instrument} is quoted in .* but the book is kept in {currency}"):
        parse_book(book)


@pytest.mark.parametrize(
    ("instrument", "currency"),
    [("BTC/USDT@x", "USD"), ("BTC/USD@x", "USDC"), ("ETH/BTC@x", "BTC"), ("SPY@lean", "USD"), ("BTC/PERP@x", "USD")],
)
def test_accepts_dollar_tokens_and_symbols_without_a_quote_currency(instrument: str, currency: str) -> None:
    book = {"name": "b", "currency": currency, "instruments": [{"id": instrument}], "strategy": {"mode": "advisory"}}
    assert parse_book(book).currency == currency
