"""Rotates a role's Kafka login. Secrets Manager calls `handle` once per step, and again if a step fails.

Workers read their password only at startup, and MSK takes up to ten minutes to accept a new one. So a role has two
users. The one that is not in use gets a new password, and the workers restart with it once every broker accepts it.
"""

import hmac
import json
import os
import secrets
import socket
import ssl
import struct
import time
from base64 import b64decode, b64encode
from contextlib import suppress
from hashlib import pbkdf2_hmac, sha512
from typing import Any

import boto3

PATIENCE_S = 780
"""Less than the function's timeout."""
PAUSE_S = 15
SASL_HANDSHAKE = (17, 1)
SASL_AUTHENTICATE = (36, 0)
"""Key and version of Kafka's requests."""


def handle(event: dict[str, str], _context: object) -> None:
    """Carry out one step of a rotation. Every step may be repeated."""
    manager = boto3.client("secretsmanager")
    arn = event["SecretId"]
    token = event["ClientRequestToken"]
    secret = manager.describe_secret(SecretId=arn)
    role = secret["Name"].rpartition("/")[2]
    stages = secret.get("VersionIdsToStages", {})
    current = next((version for version, labels in stages.items() if "AWSCURRENT" in labels), "")

    def login_of(version: str) -> dict[str, str]:
        login: dict[str, str] = json.loads(manager.get_secret_value(SecretId=arn, VersionId=version)["SecretString"])
        return login

    match event["Step"]:
        case "createSecret":
            try:
                login_of(token)
            except manager.exceptions.ResourceNotFoundException:
                spare = "b" if current and login_of(current)["username"].endswith("-a") else "a"
                pending = json.dumps({"username": f"{role}-{spare}", "password": secrets.token_hex(24)})
                manager.put_secret_value(
                    SecretId=arn, ClientRequestToken=token, SecretString=pending, VersionStages=["AWSPENDING"]
                )
        case "setSecret":
            login = login_of(token)
            user = f"AmazonMSK_{os.environ['NAME']}_{login['username']}"
            manager.put_secret_value(SecretId=user, ClientRequestToken=token, SecretString=json.dumps(login))
        case "testSecret":
            await_login(login_of(token))
        case "finishSecret":
            if current != token:
                previous = {"RemoveFromVersionId": current} if current else {}
                manager.update_secret_version_stage(
                    SecretId=arn, VersionStage="AWSCURRENT", MoveToVersionId=token, **previous
                )
            restart(json.loads(os.environ["SERVICES"])[role])


def restart(services: list[str]) -> None:
    """Replace the services' tasks. A service that does not exist yet will start with the new login anyway."""
    ecs: Any = boto3.client("ecs")
    for service in services:
        with suppress(ecs.exceptions.ServiceNotFoundException):
            ecs.update_service(cluster=os.environ["NAME"], service=service, forceNewDeployment=True)


def await_login(login: dict[str, str]) -> None:
    """Wait until every broker accepts a login. Raises TimeoutError, and the old login then stays in use."""
    until = time.monotonic() + PATIENCE_S
    for broker in os.environ["BROKERS"].split(","):
        while not accepts(broker, login["username"], login["password"]):
            if time.monotonic() >= until:
                raise TimeoutError(f"{broker} does not accept the new password of {login['username']}")
            time.sleep(PAUSE_S)


def connect(broker: str) -> socket.socket:
    """Open a TLS connection to `host:port`."""
    host, _, port = broker.rpartition(":")
    return ssl.create_default_context().wrap_socket(
        socket.create_connection((host, int(port)), 10), server_hostname=host
    )


def accepts(broker: str, user: str, password: str) -> bool:
    """Return whether a SCRAM-SHA-512 login (RFC 5802) succeeds. Lambda's runtime has no Kafka client to try it with."""
    hello = f"n={user},r={secrets.token_hex(16)}"
    try:
        with connect(broker) as connection:
            _request(connection, SASL_HANDSHAKE, struct.pack(">h13s", 13, b"SCRAM-SHA-512"))
            challenge = _authenticate(connection, f"n,,{hello}")
            asked = dict(part.split("=", 1) for part in challenge.split(","))
            salted = pbkdf2_hmac("sha512", password.encode(), b64decode(asked["s"]), int(asked["i"]))
            key = hmac.digest(salted, b"Client Key", "sha512")
            answer = f"c=biws,r={asked['r']}"
            signature = hmac.digest(sha512(key).digest(), f"{hello},{challenge},{answer}".encode(), "sha512")
            proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
            _authenticate(connection, f"{answer},p={b64encode(proof).decode()}")
    except OSError:
        return False
    return True


def _authenticate(connection: socket.socket, message: str) -> str:
    reply = _request(connection, SASL_AUTHENTICATE, struct.pack(">i", len(message)) + message.encode())
    (error_length,) = struct.unpack_from(">h", reply)
    return reply[2 + max(error_length, 0) + 4 :].decode()


def _request(connection: socket.socket, kind: tuple[int, int], body: bytes) -> bytes:
    """Return what follows the error code in the broker's reply. Raises ConnectionError if there is an error."""
    request = struct.pack(">hhih", *kind, 0, -1) + body
    connection.sendall(struct.pack(">i", len(request)) + request)
    with connection.makefile("rb") as stream:
        reply = stream.read(int.from_bytes(stream.read(4)))
    if reply[4:6] != b"\0\0":
        raise ConnectionError("the broker refused the request")
    return reply[6:]
