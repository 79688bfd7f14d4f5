"""Finds the address of a book's model and the key that this machine has bound to that host, if any."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from quorum.connectors.keys import MODEL_SERVICES, key_for, origin_of
from quorum.runtime.environment import VARIABLES
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.errors import BookError

NO_KEY = "none"
"""Sent to addresses that need no key, because the SDKs require one."""
OLLAMA_PORT = 11434
OLLAMA_PATH = "/api/chat"
_VERSIONED = re.compile(r"(.+)\?api-version=([0-9]{4}-[0-9]{2}-[0-9]{2}(?:-preview)?|preview|latest|v1)")


class Address(NamedTuple):
    """An address and its key."""

    url: str
    key: str
    is_own: bool
    """Whether the address is the provider's own."""
    api_version: str = ""
    """Version that Azure expects in the query of every request."""

    @property
    def secret(self) -> str:
        """The key, which must never be shown; empty if there is none."""
        return "" if self.key == NO_KEY else self.key


def address_of(settings: ModelSettings, environment: Mapping[str, str] = VARIABLES) -> Address:
    """Return the address of a model and its key.

    Raises BookError if the address could contain a secret, and SecretError if it is malformed or the key is missing or
    bound to another host.
    """
    service = settings.kind.removesuffix("-responses")
    provider_url = MODEL_SERVICES[service]
    versioned = _VERSIONED.fullmatch(settings.endpoint) if service == "openai" else None
    endpoint, api_version = versioned.groups() if versioned else (settings.endpoint, "")
    url = checked_address(endpoint).removesuffix("/chat/completions") or provider_url
    key = key_for(url, settings.api_key_env, environment)
    return Address(url, key or NO_KEY, is_own=origin_of(url) == origin_of(provider_url), api_version=api_version)


def is_ollama(settings: ModelSettings) -> bool:
    """Return whether a model's endpoint is Ollama's: it has its port, or the path of its own API."""
    if settings.kind != "openai" or not settings.endpoint:
        return False
    return settings.endpoint.endswith(OLLAMA_PATH) or origin_of(address_of(settings).url).port == OLLAMA_PORT


def checked_address(endpoint: str) -> str:
    """Return the endpoint unchanged; it may be empty. Raises BookError if it could contain a secret, and SecretError if
    it is not an address.
    """
    if any(mark in endpoint for mark in "@?#"):
        raise BookError(
            "the endpoint must not contain a user, password or query (except Azure's api-version): write https://HOST/PATH"
        )
    if endpoint:
        origin_of(endpoint)
    return endpoint
