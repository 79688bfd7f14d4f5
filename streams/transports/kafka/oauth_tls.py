"""Lets requests accept the certificates of an OAuth server that a cluster's private CA has issued."""

import ssl
from typing import Any

from requests.adapters import HTTPAdapter

from quorum.streams.transports.kafka.tls import verifying_context


class PrivateCaAdapter(HTTPAdapter):
    """Verifies a server by the rules of `tls.py`. Which CAs are trusted is left to requests."""

    def build_connection_pool_key_attributes(self, *arguments: Any, **options: Any) -> tuple[Any, Any]:  # noqa: ANN401
        """Add the TLS context to the settings of a connection, whether or not it goes through a proxy."""
        address, settings = super().build_connection_pool_key_attributes(*arguments, **options)
        context = verifying_context()
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in requests, an intermediate CA alone may be trusted
        return address, {**settings, "ssl_context": context}
