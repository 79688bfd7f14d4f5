"""librdkafka, aiokafka and the client of the OAuth server accept and refuse the same certificates."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest
from confluent_kafka import Producer

from quorum.schemas.errors import KafkaError
from quorum.streams.transports.kafka.faust.application import _credentials
from quorum.streams.transports.kafka.settings import Kafka
from quorum.streams.transports.kafka.tokens import oauth_token
from tests.support.certificates import Identity, issue, write_pem
from tests.support.patience import PATIENCE_S, wait_for
from tests.support.token_server import SECRET, TokenServer

HOST = "127.0.0.1"
ROOT = issue("root", is_ca=True)
INTERMEDIATE = issue("intermediate", ROOT, is_ca=True)
BROKER = issue("kafka", ROOT, host=HOST)
BELOW_INTERMEDIATE = issue("kafka", INTERMEDIATE, host=HOST)
SELF_SIGNED = issue("kafka", host=HOST)
CLIENT = issue("desk", INTERMEDIATE)
CHAINS = {
    "private CA": ([BROKER], [ROOT], True),
    "intermediate CA that the server sends": ([BELOW_INTERMEDIATE, INTERMEDIATE], [ROOT], True),
    "intermediate CA in the file": ([BELOW_INTERMEDIATE], [INTERMEDIATE, ROOT], True),
    "self-signed": ([SELF_SIGNED], [SELF_SIGNED], True),
    "wrong host": ([issue("kafka", ROOT, host="other.test")], [ROOT], False),
    "unknown CA": ([BROKER], [issue("root", is_ca=True)], False),
    "expired": ([issue("kafka", ROOT, host=HOST, days_left=-1)], [ROOT], False),
    "issuer that is no CA": ([issue("kafka", CLIENT, host=HOST), CLIENT, INTERMEDIATE], [ROOT], False),
}
"""What the server sends, what the client trusts, and whether it must accept that."""
WITHOUT_ROOT = {"intermediate CA alone": ([BELOW_INTERMEDIATE], [INTERMEDIATE], False)}


def server_context(folder: Path, chain: list[Identity]) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(write_pem(folder / "server.pem", chain[0].key_pem, *(link.pem for link in chain)))
    return context


def ca_file(folder: Path, trusted: list[Identity]) -> str:
    return write_pem(folder / "ca.pem", *(identity.pem for identity in trusted))


@contextmanager
def listening(context: ssl.SSLContext) -> Iterator[tuple[int, list[bytes]]]:
    """Yield the port of a listener, and what each client has sent after its handshake; nothing if that failed."""
    requests: list[bytes] = []

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            request = b""
            with suppress(OSError), context.wrap_socket(self.request, server_side=True) as connection:
                request = connection.recv(100)
            requests.append(request)

    with ThreadingTCPServer((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_address[1], requests
        finally:
            server.shutdown()


def connections(context: ssl.SSLContext, **files: str) -> tuple[bool, bool]:
    """Return whether librdkafka connects to a listener with this context, and whether Faust's context does."""

    def settings(port: int) -> Kafka:
        return Kafka(bootstrap=f"{HOST}:{port}", security="ssl", **files)  # type: ignore[arg-type]

    with listening(context) as (port, from_librdkafka):
        producer = Producer(settings(port).client() | {"log_level": 0})
        wait_for(lambda: bool(from_librdkafka))
        del producer

    with listening(context) as (port, from_faust):
        client = _credentials(settings(port)).context  # type: ignore[union-attr]
        with (
            suppress(OSError),
            socket.create_connection((HOST, port), PATIENCE_S) as plain,
            client.wrap_socket(plain, server_hostname=HOST) as connection,
        ):
            connection.sendall(b"request")
            connection.recv(1)
        wait_for(lambda: bool(from_faust))
    return bool(from_librdkafka[0]), bool(from_faust[0])


@pytest.mark.parametrize("case", CHAINS | WITHOUT_ROOT)
def test_both_clients_judge_a_brokers_certificate_alike(case: str, tmp_path: Path) -> None:
    chain, trusted, is_valid = (CHAINS | WITHOUT_ROOT)[case]
    assert connections(server_context(tmp_path, chain), ca_file=ca_file(tmp_path, trusted)) == (is_valid, is_valid)


def test_both_clients_verify_without_a_ca_file_too(tmp_path: Path) -> None:
    assert connections(server_context(tmp_path, [BROKER])) == (False, False)


@pytest.mark.parametrize("form", ["two files", "one file", "none"])
def test_both_clients_present_their_certificate(form: str, tmp_path: Path) -> None:
    context = server_context(tmp_path, [BROKER])
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(ca_file(tmp_path, [ROOT]))
    files = {
        "two files": {
            "certificate_file": write_pem(tmp_path / "client.pem", CLIENT.pem, INTERMEDIATE.pem),
            "key_file": write_pem(tmp_path / "client.key", CLIENT.key_pem),
        },
        "one file": {"certificate_file": write_pem(tmp_path / "all.pem", CLIENT.pem, INTERMEDIATE.pem, CLIENT.key_pem)},
        "none": {},
    }[form]
    assert connections(context, ca_file=ca_file(tmp_path, [ROOT]), **files) == (bool(files), bool(files))


def test_both_clients_offer_the_same_ciphers(tmp_path: Path) -> None:
    context = server_context(tmp_path, [BROKER])
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE-ECDSA-AES256-SHA")  # which Python's own list lacks
    assert connections(context, ca_file=ca_file(tmp_path, [ROOT])) == (True, True)


@pytest.mark.parametrize("case", CHAINS)
def test_an_oauth_server_is_judged_like_a_broker(case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    chain, trusted, is_valid = CHAINS[case]
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", ca_file(tmp_path, trusted))
    with TokenServer(60) as server:
        server.socket = server_context(tmp_path, chain).wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.handle_request, daemon=True).start()
        with suppress(KafkaError):
            oauth_token(server.url.replace("http:", "https:"), "desk", SECRET, "kafka")
    assert bool(server.granted) == is_valid
