"""Lifts what a lake stores about itself."""

from quorum.schemas.migrations.v0_5 import lakes as v0_5


def unstored_group(*, has_manifests: bool) -> str | None:
    """Return the consumer group of a lake that stores no name of one; None if the lake is new.

    A lake keeps its group, so that its offsets and its ACLs hold.
    """
    return v0_5.GROUP if has_manifests else None
