"""Keeps passages that look like prompt injections out of a library of documents."""

from collections.abc import Callable
from itertools import pairwise

from quorum.agents.consensus.documents import is_injection
from quorum.connectors.documents.library import Document

SEAM_CHARS = 150


def screened(document: Document, warn: Callable[[str], None]) -> Document:
    """Remove a document's passages that look like prompt injections, alone or joined to the next, and report them."""
    passages = document.passages
    is_hostile = is_injection(f"{document.source}: {document.title}")
    withheld = {n for n, text in passages.items() if is_hostile or is_injection(text)}
    for one, other in pairwise(passages):
        seam = f"{passages[one][-SEAM_CHARS:]} {passages[other][:SEAM_CHARS]}"
        if withheld.isdisjoint((one, other)) and is_injection(seam):
            withheld |= {one, other}
    for n in sorted(withheld):
        warn(f"{document.title!r}: passage {n} is left out as a likely injection: {passages[n][:60]!r}")
    return document._replace(passages={n: text for n, text in passages.items() if n not in withheld})
