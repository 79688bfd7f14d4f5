"""Lets a builder of test books state values that only some of its books read."""

from collections.abc import Mapping
from typing import Any

from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import MAY_IDLE, NEEDS, after_change, allowed_to_idle, idle_settings, refuse_idle
from quorum.schemas.book.parse import book_as_stated
from quorum.schemas.book.risk import SIZING_NUMBERS

PERIODS = ("features.ema_fast", "features.ema_slow", "features.rsi", "features.atr")
OF_VOTES = (*allowed_to_idle(after_change({}, ["analysts.models"])), "rag.first_trades")
"""What a test may state for books with any number of voters."""


def dropping_idle(settings: Mapping[str, Any], *patterns: str) -> dict[str, Any]:
    """Return a book's settings, of which those with these paths are dropped if they are idle, and not refused."""
    return {**settings, MAY_IDLE: allowed_to_idle(settings) | frozenset(patterns)}


def keeping_idle(settings: Mapping[str, Any]) -> Book:
    """Return a book with its idle settings, as earlier releases stored it, so that a later change can wake them.

    Raises BookError for those that no release has accepted, which are the ones without switches.
    """
    book = book_as_stated(settings)
    never_accepted = {need.advice for need in NEEDS if not need.switches}
    # A sizing number was accepted anywhere.
    refused = (idle for idle in idle_settings(book) if idle.advice in never_accepted)
    refuse_idle(idle for idle in refused if idle.steps[-1] not in SIZING_NUMBERS)
    return book
