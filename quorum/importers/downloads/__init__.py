"""Downloads prices, news, filings and economic series into an archive."""
