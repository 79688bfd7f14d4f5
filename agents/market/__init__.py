"""Prices, indicators and vetted texts."""
