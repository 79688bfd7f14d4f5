"""Converts a file to UTF-8. Its encoding follows from a byte order mark, from its header, or else from its words."""

from __future__ import annotations

import re
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from contextlib import suppress
from itertools import islice

from quorum.archive.importers.column_names import KNOWN, plain
from quorum.archive.importers.report import ImportReport
from quorum.connectors.external_data import SEPARATORS, printable
from quorum.schemas.errors import ArchiveError

_WESTERN = "cp1252"
_SIGNS_IN_LATIN = {
    "cp1254": rb"[a-z][\xf0\xfe]",  # Turkish
    "cp1250": rb"[\x9a\x9e\xb3\xb9\xec][a-z]",  # Polish and Czech
    "gb18030": rb"\xa1[\xaa-\xb1]",  # quotes and dashes of English that was saved in China
}
"""Bytes that Western languages hardly use. charset-normalizer confuses these encodings: it reads `não` as `năo`."""
_OTHER_SCRIPTS = ("gb18030", "cp932", "cp949", "cp950", "euc_jp", "cp1251", "koi8_r", "cp1253", "cp1256", "cp874")
_UNREADABLE = "\N{REPLACEMENT CHARACTER}"
HEADER_BYTES = 2_000
SAMPLE_CELLS = 200


def as_utf8(data: bytes, stated: str, report: ImportReport) -> tuple[bytes, str]:
    """Convert a file's content to UTF-8.

    Return it with its original encoding, which is "" if UTF-8 was detected. `stated` is the encoding that the user
    gave; if it is empty, the encoding is detected. Raises ArchiveError and UnicodeError.
    """
    if stated:
        try:
            return data.decode(stated).encode().removeprefix(BOM_UTF8), stated
        except LookupError:
            raise ArchiveError(f"--encoding {printable(stated)}: no such encoding; write one such as gbk") from None
    if data.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) or data[1:4:2] == b"\0\0":
        return data.decode("utf-16").encode(), "UTF-16"
    data = data.removeprefix(BOM_UTF8)
    with suppress(UnicodeError):
        return data if data.isascii() else data.decode().encode(), ""
    if b"\0" in data[: 1 << 16]:
        raise ArchiveError("is not CSV, JSON, Parquet, Feather or DBN; convert it to one of these")
    encoding = _shown_by_header(data) or ("" if _is_damaged_utf8(data) else _shown_by_words(data, report))
    text = data.decode(encoding or "utf-8", "replace")
    if unreadable := text.count(_UNREADABLE):
        report.notes.append(f"{unreadable:,} characters are not {encoding or 'UTF-8'}, and were replaced (--encoding)")
    return text.encode(), encoding


def _shown_by_header(data: bytes) -> str:
    """Return the encoding that shows most known names of columns outside ASCII, or "" if none shows any."""

    def known(encoding: str) -> int:
        cells = re.split(f"[{SEPARATORS}\n]", data[:HEADER_BYTES].decode(encoding, "replace"))
        return sum(name in KNOWN and not name.isascii() for name in (plain(c) for c in cells if not c.isascii()))

    best = max((_WESTERN, *_SIGNS_IN_LATIN, *_OTHER_SCRIPTS), key=known)
    return best if known(best) else ""


def _is_damaged_utf8(data: bytes) -> bool:
    """Return whether most bytes outside ASCII are valid UTF-8. In other encodings, up to half are so by chance."""
    valid = len(data.decode(errors="ignore").encode())
    return valid - len(data.decode("ascii", "ignore")) >= 3 * (len(data) - valid)


def _shown_by_words(data: bytes, report: ImportReport) -> str:
    """Return the encoding in which the cells outside ASCII read most like a language. Raises ArchiveError."""
    cells = (found[0] for found in re.finditer(rb'[^,;\t\r\n"]+', data) if not found[0].isascii())
    words = b"\n".join(dict.fromkeys(islice(cells, SAMPLE_CELLS)))
    runs = [len(run) for run in re.findall(rb"[\x80-\xff]+", words)]
    if 4 * sum(run for run in runs if run > 2) < sum(runs):  # noqa: PLR2004 - accents seldom come in threes
        shown = (name for name, signs in _SIGNS_IN_LATIN.items() if 20 * len(re.findall(signs, words)) > len(runs))
        encoding = next(shown, _WESTERN)
    else:
        from charset_normalizer import from_bytes  # noqa: PLC0415 - few files need it

        if not (best := from_bytes(words, cp_isolation=list(_OTHER_SCRIPTS), enable_fallback=False).best()):
            raise ArchiveError("is not UTF-8, and its encoding cannot be detected; set it as in --encoding cp1252")
        encoding = best.encoding
    example = printable(words.decode(encoding, "replace"))
    report.notes.append(f"the encoding is taken as {encoding} (--encoding), which gives: {example}")
    return encoding
