"""Converts a file's content to UTF-8. If it is in another encoding, chardet says in which, and the report shows it."""

import io
from codecs import BOM_UTF8
from itertools import filterfalse, islice

from quorum.archive.import_report import ImportReport
from quorum.connectors.external_data import printable
from quorum.schemas.errors import ArchiveError

ENCODINGS = """
    utf-16 utf-16-le utf-16-be utf-32 cp1250 cp1251 cp1252 cp1253 cp1254 cp1255 cp1256 cp874 koi8-r gb18030 big5 cp932
    euc-jp cp949
""".split()
"""The encodings in which files are saved today. With those of DOS and mainframes, short files are misread."""
SAMPLE_LINES = 200
_UNREADABLE = "\N{REPLACEMENT CHARACTER}"


def as_utf8(data: bytes, stated: str, report: ImportReport) -> bytes:
    """Convert a file's content to UTF-8, from the `stated` encoding if the user gave one. Raises ArchiveError."""
    is_utf8 = not stated and _is_utf8(data)
    if is_utf8 and data.isascii():
        return data
    encoding = "utf-8" if is_utf8 else stated or _detected(data)
    try:
        text = data.decode(encoding, "replace")
    except LookupError, UnicodeError:
        raise ArchiveError(f"--encoding {printable(stated)}: no such encoding; write one such as gbk") from None

    converted = text.encode(errors="replace").removeprefix(BOM_UTF8)
    if not is_utf8:
        example = (_lines_outside_ascii(converted) or [converted.partition(b"\n")[0]])[0]
        report.notes.append(f"the encoding is {encoding} (--encoding), which gives: {printable(example.decode())}")
    if converted != data.removeprefix(BOM_UTF8) and (unreadable := text.count(_UNREADABLE)):
        report.notes.append(f"{unreadable:,} characters are not {encoding}, and were replaced (--encoding)")
    return converted


def _is_utf8(data: bytes) -> bool:
    """Return whether a file is in UTF-8, except perhaps where a text was cut off within a character."""
    if b"\0" in data[:2]:
        return False
    if data.isascii():
        return True
    valid = len(data.decode(errors="ignore").encode())
    if valid == len(data):
        return True
    return valid - len(data.decode("ascii", "ignore")) >= 3 * (len(data) - valid)  # by chance, up to half are valid


def _detected(data: bytes) -> str:
    """Return the encoding of a file that is not in UTF-8. Lines of bare numbers would outweigh its few words."""
    import chardet  # noqa: PLC0415 - few files need it

    first, end, rest = data.partition(b"\n")
    sample = b"".join([first, end, *_lines_outside_ascii(rest)])
    if encoding := chardet.detect(sample, include_encodings=ENCODINGS, no_match_encoding=None)["encoding"]:
        return encoding.lower()
    raise ArchiveError(
        "is not CSV, JSON, Parquet, Feather, DBN or a workbook; convert it to one of these, or if it is text, name its"
        " encoding as in --encoding cp1252"
    )


def _lines_outside_ascii(data: bytes) -> list[bytes]:
    return list(islice(filterfalse(bytes.isascii, io.BytesIO(data)), SAMPLE_LINES))
