"""The size and the age of a backlog, from watching a partition's end."""

from quorum.streams.transports.kafka.backlog import MAX_SIGHTINGS, Backlog, describe_unread


def test_a_reader_that_trails_a_busy_partition_is_as_old_as_its_oldest_unread_record() -> None:
    backlog = Backlog()
    for second in range(100):
        backlog.update(max(second - 3, 0) * 1_000, second * 1_000, second)
    assert (backlog.size, backlog.age_s) == (3_000, 2)
    backlog.update(99_000, 99_000, 100)
    assert (backlog.size, backlog.age_s) == (0, 0)


def test_a_stuck_reader_keeps_its_age_in_bounded_memory() -> None:
    backlog = Backlog()
    for second in range(5 * MAX_SIGHTINGS):
        backlog.update(0, second + 1, second)
    assert backlog.age_s == 5 * MAX_SIGHTINGS - 1
    assert len(backlog._sightings) <= MAX_SIGHTINGS


def test_the_ends_of_a_replaced_topic_are_forgotten() -> None:
    backlog = Backlog()
    backlog.update(900, 1_000, 0)
    backlog.update(0, 5, 60)
    assert (backlog.size, backlog.age_s) == (5, 0)


def test_a_backlog_is_named_by_its_largest_topic() -> None:
    assert describe_unread({"control": 1}) == "1 offset of control"
    assert describe_unread({"bars": 3, "ticks": 31_200, "news": 1}) == "31,200 offsets of ticks and 4 of other topics"
