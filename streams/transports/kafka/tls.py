"""Builds Python's TLS contexts for a cluster, which accept the certificates that librdkafka accepts.

Since Python 3.13, a default context demands fields that many private CAs leave out, such as the authority key
identifier. A plain one applies OpenSSL's own rules, as librdkafka does, and still verifies the chain and the host name.
"""

import ssl


def verifying_context() -> ssl.SSLContext:
    """Return a client's context that verifies the chain and the host name, and trusts no CA yet."""
    return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


def client_context(ca_file: str = "", certificate_file: str = "", key_file: str = "") -> ssl.SSLContext:
    """Return a context that trusts `ca_file`, or else the system's CAs. Raises OSError if a file is unusable."""
    context = verifying_context()
    context.set_ciphers("DEFAULT")  # OpenSSL's list, which librdkafka offers; Python's is shorter
    if ca_file:
        context.load_verify_locations(ca_file)
    else:
        context.load_default_certs()
    if certificate_file:
        context.load_cert_chain(certificate_file, key_file or None)
    return context
