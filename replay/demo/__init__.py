"""The files of `quorum demo`: a book, invented prices and news, and a small language model's recorded answers.

The answers are never edited. `make demo-answers` records them again, which any change to the data or the prompt needs.
"""

from pathlib import Path

from quorum.archive.importers.run import import_files
from quorum.archive.importers.settings import ImportSettings
from quorum.books.starter import write_book
from quorum.runs.cassette import SUFFIX
from quorum.schemas.errors import FileAccess, QuorumError

SHIPPED = Path(__file__).parent
CASSETTE = "cassette"
INSTRUMENT = "QLMR/USD@demo"
BOOK = "book.yaml"
INPUTS = ("prompt.md", "bars.csv", "news.csv")


def write_demo(folder: Path) -> Path:
    """Copy the demo into a folder, import its data there, and return the path of its book. Raises QuorumError."""
    _check_nothing_is_lost(folder)
    book = folder / BOOK
    write_book({book: (SHIPPED / book.name).read_text("utf-8")}, force=True)

    inputs = [SHIPPED / name for name in INPUTS]
    with FileAccess(folder, "written"):
        (folder / CASSETTE).mkdir(exist_ok=True)
        for file in (*inputs, *(SHIPPED / CASSETTE).glob(f"*{SUFFIX}")):
            (folder / file.relative_to(SHIPPED)).write_bytes(file.read_bytes())

    bars = ImportSettings(kind="bars", instrument=INSTRUMENT, define={"exchange": "XNYS", "volume": "units"})
    news = ImportSettings(kind="news", key="QLMR")
    for name, settings in (("bars.csv", bars), ("news.csv", news)):
        list(import_files([folder / name], folder / "archive", settings))
    return book


def _check_nothing_is_lost(folder: Path) -> None:
    """Raise QuorumError if the demo would write over anything but an earlier demo, which its book's title shows."""
    book = folder / BOOK
    title = (SHIPPED / BOOK).read_text("utf-8").partition("\n")[0]
    with FileAccess(folder, "read"):
        if book.is_file() and book.read_bytes().startswith(title.encode()):
            return
        taken = [name for name in (BOOK, *INPUTS, CASSETTE, "archive", "run") if (folder / name).exists()]
    if taken:
        raise QuorumError(f"{folder}: the demo would overwrite {', '.join(taken)}; name an empty folder with --out")
