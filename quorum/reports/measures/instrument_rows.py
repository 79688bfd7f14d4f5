"""Groups rows by instrument, so that numpy can follow all instruments from one frame to the next at once."""

import numpy as np

from quorum.market.frame import Ints


class ByInstrument:
    """Groups market rows by instrument, keeping their order in time, for vectorized calculations.

    Its methods take columns in that order, and `carried`: one value per instrument from the previous batch.
    """

    def __init__(self, instrument: Ints) -> None:
        self.order = instrument.astype(np.int16).argsort(kind="stable")  # 16 bits are sorted in linear time
        self.instrument = instrument[self.order]
        self.firsts = run_starts(self.instrument)
        self.lasts = np.append(self.firsts, len(instrument))[1:] - 1
        self.present = self.instrument[self.firsts]

    def shift(self, column: np.ndarray, carried: np.ndarray) -> np.ndarray:
        """Return, for each row, the value of `column` in the previous row of the same instrument.

        An instrument's first row gets its value in `carried`, which is then updated to its last value in this batch.
        """
        previous = np.roll(column, 1)
        previous[self.firsts] = carried[self.present]
        carried[self.present] = column[self.lasts]
        return previous

    def running_max(self, column: Ints, carried: Ints) -> Ints:
        """Return the running maximum of `column` within each instrument, starting from its value in `carried`."""
        highest = np.maximum(column, carried[self.instrument])
        falls = (highest[1:] < highest[:-1]) & (self.instrument[1:] == self.instrument[:-1])
        for k in set(self.instrument[1:][falls].tolist()):
            own = slice(*self.instrument.searchsorted([k, k + 1]))
            highest[own] = np.maximum.accumulate(highest[own])
        return highest


def run_starts(*columns: Ints) -> Ints:
    """Return the indexes at which a run of equal rows begins: 0, and each row that differs from the previous one."""
    is_start = np.ones(len(columns[0]), np.bool_)
    is_start[1:] = np.any([column[1:] != column[:-1] for column in columns], axis=0)
    return np.flatnonzero(is_start)
