"""Filings, reports and playbooks: read from files, embedded, and searched as of a time.

See docs/prompts.md.
"""

from quorum.connectors.documents.library import keys_of, library_of, passages_for, undocumented

__all__ = ["keys_of", "library_of", "passages_for", "undocumented"]
