"""Finds the methods of a class that handle events, so that no table has to repeat their signatures."""

from collections.abc import Callable
from typing import get_args, get_type_hints

from quorum.schemas.base import Event


def handlers_of(owner: type) -> dict[type[Event], Callable[..., None]]:
    """Return each method `on_…` of a class, by the types that its parameter `event` may have."""
    methods = {get_type_hints(method)["event"]: method for name, method in vars(owner).items() if name[:3] == "on_"}
    return {kind: method for kinds, method in methods.items() for kind in get_args(kinds) or (kinds,)}
