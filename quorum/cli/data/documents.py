"""`quorum import documents`: adds filings, reports and playbooks to a library."""

from decimal import Decimal
from pathlib import Path

from quorum.cli.data.document_screening import screened
from quorum.cli.model_spending import confirm_spending
from quorum.cli.printing import interruptible, say, warn
from quorum.connectors.documents.embeddings import worst_cost
from quorum.connectors.documents.files import DocumentFields, read_documents
from quorum.connectors.documents.library import Library
from quorum.display.console import counted_progress
from quorum.display.formats import moment
from quorum.schemas.errors import ArchiveError

LIBRARY = "documents.sqlite"
BYTES_PER_TOKEN = 4
"""In usual texts. The worst case counts a token for each byte."""


def import_documents(
    paths: list[Path], into: Path, stated: tuple[str, ...], model: str | None, *, dry: bool, yes: bool
) -> None:
    """Import documents, such as filings, into the searchable library in the folder `into`. Raises QuorumError.

    `stated` has the default publication time, subject key and source, for documents that state none. `model` is the
    embedding model. With `dry`, only the counts and the cost are printed.
    """
    found = (file for path in paths for file in (sorted(path.rglob("[!.]*")) if path.is_dir() else [path]))
    read = [each for file in found if not file.is_dir() for each in read_documents(file, DocumentFields(*stated))]
    documents = [kept for each in read if (kept := screened(each, warn)).passages]
    if not documents:
        raise ArchiveError(f"{paths[0]}: has no usable document; nothing was written")
    times = sorted(each.known_at for each in documents)
    passages = sum(len(each.passages) for each in documents)
    span = " to ".join(dict.fromkeys(map(moment, (times[0], times[-1]))))
    say(f"documents: {len(documents):,}, passages: {passages:,}, known from {span} UTC")
    used = model or (Library(into / LIBRARY).model if (into / LIBRARY).is_file() else "")
    if usd := sum((worst_cost(used, text) for each in documents for text in each.passages.values()), Decimal(0)):
        say(f"their embeddings cost at most ${usd:,.4f}")
    if dry:
        return
    confirm_spending(usd / BYTES_PER_TOKEN, usd, yes=yes)
    into.mkdir(parents=True, exist_ok=True)
    library = Library(into / LIBRARY, create_with=model or "minilm")
    if model not in (None, library.model):
        raise ArchiveError(f"{into / LIBRARY}: has embeddings of {library.model}; omit --embeddings, or change --into")
    with interruptible("repeat the command to continue"), counted_progress("Embedding") as show:
        for done, document in enumerate(documents):
            show(done, len(documents))
            library.add(document)
    say(f"To show them to a book's models, add to it: documents: {{library: {into / LIBRARY}}}")
