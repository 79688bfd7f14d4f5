"""Lifts the settings of a book, as a run or a log stored them, or as its user wrote them."""

from quorum.schemas.migrations.v0_4.books import is_current, migrated, without_retired

__all__ = ["is_current", "migrated", "without_retired"]
