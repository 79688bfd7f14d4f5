"""How a restore splits offsets into runs of records and gaps, and the gaps into transactions."""

from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.restoring import writer


@pytest.mark.slow
@given(st.sets(st.integers(10, 59)), st.integers(1, 4))
def test_transactions_cover_every_offset_once(offsets: set[int], max_gaps: int) -> None:
    records = [KafkaRecord(offset, 1, 1, None, b"", None) for offset in sorted(offsets)]
    with patch.object(writer, "MAX_FILLERS", 5):
        groups = list(writer.transactions(writer.runs(records, 10, 60), max_gaps))
    laid_out: list[int | None] = []
    for group in groups:
        assert len(group) <= max_gaps
        assert len(group) == 1 or all(run.missing for run in group), "the marker takes a transaction's last offset"
        for run in group:
            assert run.records or run.missing > 1 or not laid_out, "a single marker needs a record to commit"
            laid_out += [*(record.offset for record in run.records), *[None] * run.missing]
    assert laid_out == [offset if offset in offsets else None for offset in range(10, 60)]
