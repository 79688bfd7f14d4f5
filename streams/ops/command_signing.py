"""Reads an operator's private key on this machine and signs commands with it."""

from base64 import b64encode
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from quorum.files.atomic_writes import atomic_write
from quorum.files.user_folders import user_path
from quorum.schemas.errors import FileAccess, QuorumError
from quorum.schemas.events.control import Command
from quorum.schemas.signing import signed_part
from quorum.streams.event_log import EventLog

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

GROUP_AND_OTHER_PERMISSIONS = 0o077


def key_file(operator: str) -> Path:
    """Return the path of an operator's key: the value of QUORUM_OPERATOR_KEY, or a file in the home folder."""
    return user_path("QUORUM_OPERATOR_KEY", "CONFIG", f"{operator}.key")


def signed[C: Command](command: C, event_log: EventLog) -> C:
    """Return a command signed for this deployment, or unchanged if this machine has no key of its operator.

    Raises QuorumError if the key cannot be used.
    """
    path = key_file(command.operator)
    if not path.exists():
        return command
    key = _read_private_key(path)

    # The signature covers the deployment's name, so that the command cannot be replayed on another one.
    command = replace(command, deployment=event_log.deployment())
    signature = key.sign(signed_part(command))
    return replace(command, signature=b64encode(signature).decode())


def public_key(operator: str) -> str:
    """Return an operator's public key in the form that books use. Create a key pair if there is none yet."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey  # noqa: PLC0415 - rarely needed
    from cryptography.hazmat.primitives.serialization import (  # noqa: PLC0415
        Encoding,
        NoEncryption,
        PrivateFormat,
        PublicFormat,
    )

    path = key_file(operator)
    if not path.exists():
        key = Ed25519PrivateKey.generate()
        _write_secret(path, key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))

    public = _read_private_key(path).public_key()
    return public.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()


def _write_secret(path: Path, data: bytes) -> None:
    """Write a file atomically, readable only by its owner. Raises QuorumError if that fails."""
    with FileAccess(path, "written", QuorumError):
        path.parent.mkdir(parents=True, exist_ok=True)
        with atomic_write(path) as temporary_path:
            temporary_path.touch(0o600)  # before the secret is in it
            temporary_path.write_bytes(data)


def _read_private_key(path: Path) -> Ed25519PrivateKey:
    """Read an operator's key. Raises QuorumError if it is unreadable, of the wrong kind, or open to other users."""
    from cryptography.exceptions import UnsupportedAlgorithm  # noqa: PLC0415
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey  # noqa: PLC0415
    from cryptography.hazmat.primitives.serialization import load_ssh_private_key  # noqa: PLC0415

    try:
        if path.stat().st_mode & GROUP_AND_OTHER_PERMISSIONS:
            raise QuorumError(f"{path}: others on this machine can read this key; run `chmod 600 {path}`")
        key = load_ssh_private_key(path.read_bytes(), password=None)
    except OSError as error:
        raise QuorumError(f"{path}: cannot be read: {error.strerror}") from None
    except ValueError, TypeError, UnsupportedAlgorithm:  # TypeError if the key has a passphrase
        key = None
    if not isinstance(key, Ed25519PrivateKey):
        raise QuorumError(f"{path} must be an Ed25519 key without a passphrase; move it away and run `quorum ops key`")
    return key
