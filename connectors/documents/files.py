"""Reads documents from text, HTML and PDF files, or many from a file of JSON lines, and cuts them into passages."""

import re
import textwrap
from collections.abc import Iterator
from hashlib import sha256
from html.parser import HTMLParser
from pathlib import Path

import msgspec

from quorum.connectors.documents.library import Document
from quorum.connectors.extras import not_installed
from quorum.connectors.text_times import text_known_at
from quorum.files.size_limits import lines, unpacked
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.parts import PASSAGE_CHARS
from quorum.schemas.fields import EARLIEST_NS, LATEST_NS, UNPRINTABLE_IN_TEXT, as_name

_LINES = (".jsonl", ".jsonl.gz")
SUFFIXES = (".txt", ".md", ".htm", ".html", ".pdf", *_LINES)


class DocumentFields(msgspec.Struct, frozen=True):
    """A document's fields as given in one line of a JSON file, or the user's defaults for all imported documents."""

    known_at: str = ""
    key: str = ""
    source: str = ""
    title: str = ""
    text: str = ""


def read_documents(path: Path, stated: DocumentFields) -> Iterator[Document]:
    """Yield a file's documents, filling missing fields from `stated`. Raises ArchiveError if the file is unusable."""
    place = str(path)
    name = path.name.lower()
    try:
        if not name.endswith(_LINES):
            yield _document(DocumentFields(title=path.stem, text=_text_of(path)), stated)
            return
        with path.open("rb") as file:
            stream = unpacked(file, path, path.stat().st_size) if name.endswith(".gz") else file
            for n, line in enumerate(lines(stream, path), 1):
                place = f"{path}: line {n:,}"
                if text := line.decode("utf-8-sig").strip():
                    yield _document(msgspec.json.decode(text, type=DocumentFields), stated)
    except UnicodeDecodeError:
        raise ArchiveError(f"{place}: is not UTF-8; save it in that encoding") from None
    except (OSError, EOFError, ValueError, msgspec.DecodeError) as error:
        raise ArchiveError(f"{place}: {getattr(error, 'strerror', None) or error}") from None


def _document(own: DocumentFields, stated: DocumentFields) -> Document:
    key, source, title = (as_name(each) for each in (own.key or stated.key, own.source or stated.source, own.title))
    if not key:
        raise ValueError("what is it about? Set --key, or a line's `key`, to a symbol such as AAPL, or to `market`")
    if not (passages := dict(enumerate(passages_of(own.text), 1))):
        raise ValueError("has no text; a JSON line needs the field `text`, and a scanned PDF needs OCR first")
    id = f"document/{sha256(msgspec.json.encode((key, title, passages))).hexdigest()[:16]}"
    return Document(id, key, _time_of(own.known_at or stated.known_at), source or "document", title, passages)


def _time_of(text: str) -> int:
    """Return when a document became known, in ns, rounded up to a second."""
    ns = -(-(text_known_at(text) or 0) // NS_PER_S) * NS_PER_S
    if not EARLIEST_NS < ns < LATEST_NS:
        raise ValueError("when did it become known? Set --known-at, or a line's `known_at`: 2025-01-31T16:30-05:00")
    return ns


def passages_of(text: str) -> Iterator[str]:
    """Yield a text in pieces. They end with a sentence if possible, and a Markdown heading begins a new one."""
    for section in re.split(r"\n(?=#+ )", re.sub(UNPRINTABLE_IN_TEXT, " ", text)):
        passage = ""
        for sentence in re.split(r"(?<=[.!?])\s|\n\s*\n", section):
            for piece in textwrap.wrap(" ".join(sentence.split()), PASSAGE_CHARS):
                if passage and len(passage) + len(piece) >= PASSAGE_CHARS:
                    yield passage
                    passage = ""
                passage = f"{passage} {piece}".lstrip()
        if passage and not re.fullmatch(r"#+ .{0,80}", section.strip()):
            yield passage


def _text_of(path: Path) -> str:
    if not path.name.lower().endswith(SUFFIXES):
        raise ValueError(f"is no document that Quorum reads; convert it to one of {', '.join(SUFFIXES)}")
    if path.suffix.lower() == ".pdf":
        return _pdf_text(path)
    text = path.read_text(encoding="utf-8-sig")
    return "".join(_Page(text).pieces) if path.suffix.lower().startswith(".htm") else text


def _pdf_text(path: Path) -> str:
    try:
        from pypdf import PdfReader  # noqa: PLC0415 - optional
    except ModuleNotFoundError:
        raise ValueError(not_installed("pypdf")) from None
    try:
        return "\n\n".join(page.extract_text() for page in PdfReader(path).pages)
    except Exception as error:  # noqa: BLE001 - a damaged file fails in many ways
        raise ValueError(f"cannot be read as a PDF ({type(error).__name__}); save it as text") from None


class _Page(HTMLParser):
    """The text of an HTML page, without scripts and the tagged data that precedes an SEC filing."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.pieces = list[str]()
        self._hidden_by = ""
        self.feed(html)
        self.close()

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self._hidden_by = self._hidden_by or (tag if tag in ("script", "style", "ix:header") else "")
        self.pieces.append("\n\n" if re.fullmatch(r"p|div|tr|li|h\d", tag) else " " * (tag in ("td", "th", "br")))

    def handle_endtag(self, tag: str) -> None:
        self._hidden_by = "" if tag == self._hidden_by else self._hidden_by

    def handle_data(self, data: str) -> None:
        self.pieces.append("" if self._hidden_by else data)
