from quorum.schemas.backoff import backoff_s


def test_the_wait_doubles_up_to_its_limit() -> None:
    assert [backoff_s(n, 0.25, 4) for n in (1, 2, 3, 4, 5, 6, 10**9)] == [0.25, 0.5, 1, 2, 4, 4, 4]
    assert [backoff_s(n, 1, 300, doublings=3) for n in (1, 2, 3, 4, 10**9)] == [1, 8, 64, 300, 300]


def test_jitter_takes_up_to_half_but_nothing_of_what_was_asked() -> None:
    assert [backoff_s(3, 1, 60, draw=draw) for draw in (0, 0.5, 1)] == [2, 3, 4]
    assert [backoff_s(3, 1, 60, draw=0, asked_s=asked_s) for asked_s in (1, 3, 90)] == [2, 3, 90]
