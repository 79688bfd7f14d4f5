"""Verifies the signatures of operator commands. Keys are Ed25519, in OpenSSH format."""

import binascii

from msgspec.structs import replace

from quorum.schemas.codec import encode
from quorum.schemas.events.control import Command

KEY_TYPE = "ssh-ed25519"
CONFIRM_ONLY = "confirm-only "
"""Option before a key in a book, as in `authorized_keys`: the key may only confirm and decline waiting trades."""
_PREFIX = binascii.a2b_hex("0000000b") + KEY_TYPE.encode() + binascii.a2b_hex("00000020")
"""First bytes of an OpenSSH key: length and name of the key type, and length of the key itself."""
_PURPOSE = b"quorum command\n"
"""Prefix of the signed bytes, so that a signature made for another purpose is never valid for a command."""


def signed_part(command: Command) -> bytes:
    """Return the bytes that an operator signs: the command without the fields set on its way to the journal."""
    given = replace(command, signature="", book="", seq=0, observed_at=command.occurred_at)
    return _PURPOSE + encode(given)


def is_signed_by(command: Command, key: str) -> bool:
    """Return whether a command was signed with the private key that belongs to `key` (`ssh-ed25519 AAAA...`)."""
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415 - takes 20 ms, and most books do not need it
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey  # noqa: PLC0415

    try:
        signature = binascii.a2b_base64(command.signature, strict_mode=True)
        Ed25519PublicKey.from_public_bytes(key_bytes(key)).verify(signature, signed_part(command))
    except InvalidSignature, ValueError:
        return False
    return True


def key_bytes(key: str) -> bytes:
    """Return the 32 bytes of a public key in OpenSSH format, with or without option and comment.

    Raises ValueError if it is invalid.
    """
    kind, _, rest = key.strip().removeprefix(CONFIRM_ONLY).partition(" ")
    blob = binascii.a2b_base64(rest.partition(" ")[0], strict_mode=True) if kind == KEY_TYPE else b""
    if not blob.startswith(_PREFIX) or len(blob) != len(_PREFIX) + 32:
        raise ValueError(f"is not a public key of the form `{KEY_TYPE} AAAA...`")
    return blob[len(_PREFIX) :]
