"""Turns market data into last prices and closed bars."""
