"""Which of a book's settings follow the length of its bars."""

from quorum.schemas.book.bar_defaults import defaults_for
from quorum.schemas.book.book import Book


def of_bar_length(book: Book) -> dict[str, tuple[object, object]]:
    """Return the value and the default of each of a book's settings that depend on the bar length, by dotted path."""
    found: dict[str, tuple[object, object]] = {}
    for path, default in defaults_for(book.features.bar_s).items():
        section, _, name = path.rpartition(".")
        owners: dict[str, object] = {path: getattr(book, section, book)}
        if section == "models.*":
            owners = {f"models.{model}.{name}": each for model, each in book.models.items()}
        found |= {place: (getattr(owner, name), default) for place, owner in owners.items()}
    return found


def following_bars(book: Book) -> list[str]:
    """Return the paths of the settings that follow when a book's bar length changes, because nobody has stated them."""
    defaults = of_bar_length(book).items()
    return [path for path, (value, default) in defaults if value == default and not book.is_stated(path)]
