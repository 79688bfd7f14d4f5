"""Backfill: fetches a market's history from its exchange into an archive."""
