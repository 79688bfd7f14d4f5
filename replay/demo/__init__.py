"""The files of `quorum demo`: a book, invented prices and news, and a small language model's recorded answers.

The answers are never edited. `make demo-answers` records them again, which any change to the data or the prompt needs.
"""

from pathlib import Path

from quorum.books.starter import write_book
from quorum.files.overwriting import check_overwrite, loss_of_file, overwriting
from quorum.files.written import remember
from quorum.importers.files.run import import_files
from quorum.importers.files.settings import ImportSettings
from quorum.runs.cassette import SUFFIX
from quorum.schemas.errors import FileAccess

SHIPPED = Path(__file__).parent
CASSETTE = "cassette"
INSTRUMENT = "QLMR/USD@demo"
BOOK = "book.yaml"
INPUTS = ("prompt.md", "bars.csv", "news.csv")


def write_demo(folder: Path) -> Path:
    """Copy the demo into a folder, import its data there, and return the path of its book. Raises QuorumError."""
    shipped = [*map(SHIPPED.joinpath, (BOOK, *INPUTS)), *(SHIPPED / CASSETTE).glob(f"*{SUFFIX}")]
    files = {folder / file.relative_to(SHIPPED): file.read_bytes() for file in shipped}
    with FileAccess(folder, "read"):
        check_overwrite(folder, _loss_in(folder, files))

    book = folder / BOOK
    with overwriting(force=True):  # the whole folder has passed
        write_book({book: files[book].decode()})
    with FileAccess(folder, "written"):
        (folder / CASSETTE).mkdir(exist_ok=True)
        for path, content in files.items():
            path.write_bytes(content)
    remember(files)

    bars = ImportSettings(
        kind="bars", instrument=INSTRUMENT, define={"exchange": "XNYS", "volume": "units"}, force=True
    )
    news = ImportSettings(kind="news", key="QLMR", force=True)
    for name, settings in (("bars.csv", bars), ("news.csv", news)):
        list(import_files([folder / name], folder / "archive", settings))
    return book


def _loss_in(folder: Path, files: dict[Path, bytes]) -> str:
    """Return what the demo would overwrite besides an unedited earlier demo, or an empty string."""
    taken = [path for path, content in files.items() if loss_of_file(path, content=content)]
    if not (folder / BOOK).is_file():
        taken += [folder / name for name in (CASSETTE, "archive", "run") if (folder / name).exists()]
    return f"has your own {', '.join(path.relative_to(folder).as_posix() for path in taken)}" if taken else ""
