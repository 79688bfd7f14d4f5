"""Tables display any text safely, and need neither pandas nor polars. tests/crosscheck converts to both."""

import pickle
import sys

import pyarrow as pa
import pytest

from quorum import Table

TABLE = Table(pa.table({"at": pa.array(range(40), pa.timestamp("ns", "UTC")), "why": ["<script>\x1b[2J"] * 40}))


def test_display_escapes_text_and_says_what_it_omits() -> None:
    assert "<td>&lt;script&gt;" in TABLE._repr_html_()
    assert "\x1b" not in repr(TABLE)
    assert repr(TABLE).endswith("first 30 of 40 rows")


def test_selected_and_pickled_tables_are_still_tables() -> None:
    part = pickle.loads(pickle.dumps(TABLE.select(["why"])[:2]))
    assert (type(part), part.shape) == (Table, (2, 1))


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_a_missing_library_is_named(library: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(ModuleNotFoundError, match=f" pip install .*{library}$"):
        getattr(TABLE, f"to_{library}")()
