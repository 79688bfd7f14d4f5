"""News, filings and figures of the past, each with the time at which it became known."""
