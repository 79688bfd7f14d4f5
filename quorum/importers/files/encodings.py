"""Converts a file's content to UTF-8. chardet names its encoding, and the report shows any other than UTF-8."""

import re
from codecs import BOM_UTF8

from quorum.archive.import_report import ImportReport
from quorum.connectors.external_data import printable
from quorum.schemas.errors import ArchiveError

ENCODINGS = """
    ascii utf-8 utf-8-sig utf-16 utf-16-le utf-16-be utf-32 cp1250 cp1251 cp1252 cp1253 cp1254 cp1255 cp1256 cp874
    koi8-r gb18030 big5 cp932 euc-jp cp949
""".split()
"""The encodings in which files are saved today. With those of DOS and mainframes, short files are misread."""
SURE_CONFIDENCE = 0.8
_ASCII_LINE = re.compile(rb"\n[\x00-\x09\x0b-\x7f]*+(?=\n)")
_UNREADABLE = "\N{REPLACEMENT CHARACTER}"


def as_utf8(data: bytes, stated: str, report: ImportReport) -> bytes:
    """Convert a file's content to UTF-8, from the `stated` encoding if the user gave one. Raises ArchiveError."""
    if not stated and data.isascii() and b"\0" not in data[:2]:  # UTF-16 without a mark is ASCII too
        return data
    encoding, is_sure = (stated, True) if stated else _detected(data)
    try:
        text = data.decode(encoding, "replace")
    except LookupError, UnicodeError:
        raise ArchiveError(f"--encoding {printable(stated)}: no such encoding; write one such as gbk") from None

    converted = text.encode(errors="replace").removeprefix(BOM_UTF8)
    if converted != data.removeprefix(BOM_UTF8):
        report.encoding = encoding
        example = re.search(r"(?m)^.*[^\x00-\x7f].*", text) or re.match(".*", text)
        shown = printable(example[0]) if example else ""
        report.notes.append(
            f"the encoding {'is' if is_sure else 'may be'} {encoding} (--encoding), which gives: {shown}"
        )
        if unreadable := text.count(_UNREADABLE):
            report.notes.append(f"{unreadable:,} characters are not {encoding}, and were replaced (--encoding)")
    return converted


def _detected(data: bytes) -> tuple[str, bool]:
    """Return the encoding of a file, and whether that is sure. Raises ArchiveError if it is no text."""
    import chardet  # noqa: PLC0415 - few files need it

    # Lines in ASCII are alike in all encodings. Left in, a year of prices makes a Chinese header pass for Big5, and a
    # German one for Thai.
    words = _ASCII_LINE.sub(b"", data)
    detected = chardet.detect(_without_cut_characters(words), include_encodings=ENCODINGS, no_match_encoding=None)
    if encoding := detected["encoding"]:
        return encoding.lower(), detected["confidence"] >= SURE_CONFIDENCE
    raise ArchiveError(
        "is not CSV, JSON, Parquet, Feather, DBN or a workbook; convert it to one of these, or if it is text, name its"
        " encoding as in --encoding cp1252"
    )


def _without_cut_characters(data: bytes) -> bytes:
    """Return mostly intact UTF-8 without its broken characters. At the first of these, chardet would rule UTF-8 out."""
    text = data.decode(errors="replace")
    broken = text.count(_UNREADABLE)
    intact = len(text) - len(text.encode("ascii", "ignore")) - broken
    return data.decode(errors="ignore").encode() if 0 < broken < intact else data
