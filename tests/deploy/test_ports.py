"""The ports that tests and local brokers pick."""

import secrets
import socket

import pytest

from deploy.kafka.broker import PORTS, free_port


def test_a_port_is_given_out_once_and_a_server_can_still_take_it(monkeypatch: pytest.MonkeyPatch) -> None:
    first = free_port()
    draws = iter([first - PORTS[0]])
    draw = secrets.randbelow
    monkeypatch.setattr(secrets, "randbelow", lambda count: next(draws, draw(count)))

    assert free_port() != first
    socket.create_server(("127.0.0.1", first)).close()
