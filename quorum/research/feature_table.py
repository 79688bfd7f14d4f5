"""Computes the rows that a book's `@columns` function would receive, to train it on."""

import numpy as np

from quorum.archive.reader.archive import Archive
from quorum.market.frame import Floats
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.series.define import Bar
from quorum.series.graph import NodeInput
from quorum.strategies.host.errors import as_book_error
from quorum.strategies.host.inputs import Parameters
from quorum.strategies.host.loading import load_file, rule_in
from quorum.strategies.host.playback import Playback
from quorum.strategies.host.published import require_series

FEATURES = slice(len(Bar._fields), None)
"""A row has the fields of `Bar`, and then the features."""


class FeatureRows:
    """Computes the input rows of a `@columns` strategy from market data, even if its model has not been trained yet."""

    def __init__(self, book: Book, code: Code) -> None:
        """Run the model's file. Raises BookError if that fails, or if the model does not fit the book."""
        with as_book_error(code.file):
            self._playback = Playback(book, Parameters.of(rule_in(code, load_file(code)), book))
            self.inputs = self._playback.inputs
            self._file = code.file
            if not self.inputs.rows:
                raise TypeError("only a function marked with @columns has features")
            self.names = tuple(name for name, each in self.inputs.arguments.items() if type(each) is NodeInput)

    def table(self, archive: Archive) -> Floats:
        """Return a row for each bar on which all features have a value. Raises QuorumError."""
        playback = self._playback
        inputs = self.inputs
        if inputs.graph.series:
            require_series(inputs.graph, inputs.read, next(archive.frames()))
        rows = ((*bar, *playback.values(bar)) for bar in playback.play(archive.frames(), archive.corporate_actions()))
        with as_book_error(self._file):
            table = np.fromiter(rows, np.dtype((np.float64, len(Bar._fields) + len(self.names))))
        complete: Floats = table[~np.isnan(table).any(axis=1)].view(np.float64)
        return complete
