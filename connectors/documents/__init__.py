"""Filings, reports and playbooks: read from files, embedded, and searched as of a time. See docs/documents.md."""

from quorum.connectors.documents.library import library_of, passages_for

__all__ = ["library_of", "passages_for"]
