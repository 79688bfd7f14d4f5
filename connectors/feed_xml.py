"""Parses RSS and Atom from outside with feedparser, after a check for the entities on which XML attacks depend."""

import io
from typing import Any
from xml.parsers import expat

import feedparser
from feedparser.encodings import convert_to_utf8

_DECLARATION = b"<!ENTITY"


def parse(data: bytes, content_type: str) -> Any:  # noqa: ANN401 - feedparser's own dictionary
    """Parse a feed's bytes. They are wrapped in a file, because feedparser would open a plain string as a path or
    address.
    """
    headers = _as_xml(content_type)
    return feedparser.parse(
        io.BytesIO(data), response_headers=headers, sanitize_html=False, resolve_relative_uris=False
    )


def check_xml(data: bytes, content_type: str) -> tuple[bool, bool]:
    """Return whether a document is well-formed and whether it declares entities, in any encoding.

    feedparser opens no external entities, but it expands those declared within the document, including nested ones.
    """
    utf8_data = convert_to_utf8(_as_xml(content_type), data, {})  # the same conversion as in feedparser
    entities: list[str] = []
    parser = expat.ParserCreate("utf-8")
    parser.EntityDeclHandler = lambda name, *_: entities.append(name)
    try:
        parser.Parse(utf8_data, True)  # noqa: FBT003 - expat's own signature
    except expat.ExpatError:
        return False, bool(entities) or _DECLARATION in utf8_data
    return True, bool(entities)


def _as_xml(content_type: str) -> dict[str, str]:
    """Return the headers of an XML response with the same charset.

    Sites serve feeds under many types. feedparser objects to most of them, and takes `text/xml` for ASCII.
    """
    return {"content-type": f"application/xml;{content_type.partition(';')[2]}"}
