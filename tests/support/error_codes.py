"""Expects an error by its code and its facts, so that a test does not depend on its wording."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from quorum.schemas.errors import QuorumError


@contextmanager
def raises_code(kind: type[QuorumError], code: str, **facts: object) -> Iterator[None]:
    """Fail unless the block raises an error of this kind and code, which has at least these facts."""
    with pytest.raises(kind) as raised:
        yield
    error = raised.value
    assert (error.code, {name: error.facts.get(name) for name in facts}) == (code, facts), str(error)
