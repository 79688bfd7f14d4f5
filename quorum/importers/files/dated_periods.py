"""Tells whether the dates of a file stand for longer periods, by the rule for the labels of frames.

FRED and `resample("MS")` date March's figure on 1 March, a month before it exists.
"""

import numpy as np

from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.written_times import WrittenTimes
from quorum.schemas.base import NS_PER_DAY, NS_PER_MS
from quorum.strategies.columns.periods import FEWEST_LABELS, period_ends, start_months


def series_periods(written: WrittenTimes, batch: ImportBatch) -> WrittenTimes:
    """Return the times of a series, in which dates that start weeks, months or other periods last until their ends."""
    dates = _dates_in(written)
    ends = period_ends(dates, np.arange(dates[0], dates[-1] + 1, NS_PER_DAY), NS_PER_DAY) if len(dates) else None
    if ends is None:
        return written

    batch.note(
        "the dates start periods, so each row counts as known when its period has ended;"
        " if it is published at another time, add a column known_at"
    )
    places = dates.searchsorted(written.local).clip(max=len(dates) - 1)
    length = (ends - dates)[places] - (
        batch.settings.delay_ms or 0
    ) * NS_PER_MS  # a delay counts from the end of the date
    return written._replace(length=np.where(written.is_read, np.maximum(length, NS_PER_DAY), written.length))


def text_periods(written: WrittenTimes, batch: ImportBatch) -> WrittenTimes:
    """Return the times of texts, as for a series if their dates name only the month.

    Other dates are those of publication, however evenly a newsletter appears.
    """
    dates = _dates_in(written)
    return series_periods(written, batch) if len(dates) >= FEWEST_LABELS and start_months(dates) else written


def _dates_in(written: WrittenTimes) -> np.ndarray:
    """Return the distinct dates, or none if any row has a time of day or names its period."""
    are_dates = (written.length[written.is_read] == NS_PER_DAY).all()
    return np.unique(written.local[written.is_read & are_dates])
