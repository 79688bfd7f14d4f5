"""Time zones come from the pinned edition, and from nowhere else."""

from itertools import pairwise

import pytest

from quorum.schemas import zones
from quorum.schemas.errors import QuorumError


def test_transitions_are_exact_to_the_second() -> None:
    changes = dict(zip(*zones.transitions("America/New_York"), strict=True))
    assert (changes[0], changes[1_710_054_000], changes[1_730_613_600]) == (-18_000, -14_400, -18_000)


@pytest.mark.parametrize("name", ["localtime", "../zones", "America", ""])
def test_only_the_names_of_the_edition_are_zones(name: str) -> None:
    with pytest.raises(ValueError, match="not a time zone"):
        zones.zone_of(name)


def test_another_edition_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(zones, "IANA_VERSION", "2099a")
    with pytest.raises(QuorumError, match="2099a"):
        zones.zone_of.__wrapped__("UTC")


def test_changes_less_than_a_week_apart_are_both_found() -> None:
    assert 601_200 in [after - before for before, after in pairwise(zones.transitions("America/Boa_Vista")[0])]
