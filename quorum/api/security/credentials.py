"""Bearer tokens, login links and browser sessions: one file each, named by the hash of its secret.

Secrets are not stored. Nothing is cached, so deleting a file revokes its credential in every running server.
"""

import hashlib
import os
import secrets
import time
from collections.abc import Callable
from math import inf
from pathlib import Path
from typing import Literal, get_args

import msgspec

from quorum.files.atomic_writes import atomic_write
from quorum.schemas.errors import QuorumError

Scope = Literal["read", "replay", "work", "spend", "propose", "operate", "publish", "execute", "strategy"]
Kind = Literal["token", "link", "session"]
SCOPES: frozenset[Scope] = frozenset(get_args(Scope))
PERSONAL: frozenset[Scope] = SCOPES - {"publish", "execute", "strategy"}
"""What a person in a browser may get. Only programs send prices, fills and targets."""
USUAL: frozenset[Scope] = PERSONAL - {"spend"}
"""What a login gets unless more is asked for."""
READ_ONLY: frozenset[Scope] = frozenset({"read"})
LINK_S = 15 * 60
SESSION_S = 7 * 86_400
OTHERS_MAY_WRITE = 0o022


class Credential(msgspec.Struct, frozen=True, kw_only=True):
    """The name, scopes and expiry that go with a bearer token, a login link or a browser session."""

    kind: Kind
    name: str
    scopes: frozenset[Scope]
    expires_s: float
    """Seconds since 1970."""
    signs_as: str = ""
    """The operator whose key on this machine signs the holder's commands. If empty, they are sent unsigned."""
    proof: str = ""
    """Hash of a session's second secret, which the page sends with every request that changes something."""
    ends_s: float | None = None
    """When the session of a link ends at the latest, so that a session cannot prolong itself with links."""

    @property
    def holder(self) -> str:
        """Return `token:NAME` or `web:NAME`, so that the log never mistakes a name for an operator's."""
        return f"{'token' if self.kind == 'token' else 'web'}:{self.name}"

    @property
    def operator(self) -> str:
        """The operator name under which the holder's commands are logged: `signs_as`, or else `holder`."""
        return self.signs_as or self.holder


def digest(secret: str) -> str:
    """Return the hash of a secret. Secrets have 256 random bits, so they need no salt and no slow hash."""
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()


class CredentialFolder:
    """The credentials in a folder; by default QUORUM_TOKEN_DIR, or ~/.config/quorum/tokens."""

    def __init__(self, folder: Path | None = None, clock: Callable[[], float] = time.time) -> None:
        """Raise QuorumError if other users could add credentials to the folder."""
        config = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
        self._folder = folder or Path(os.environ.get("QUORUM_TOKEN_DIR") or config / "quorum" / "tokens")
        self._clock = clock
        self._folder.mkdir(0o700, parents=True, exist_ok=True)
        if self._folder.stat().st_mode & OTHERS_MAY_WRITE:
            raise QuorumError(f"{self._folder}: others on this machine can add tokens; run `chmod 700 {self._folder}`")

    def issue(
        self,
        kind: Kind,
        name: str,
        scopes: frozenset[Scope],
        valid_s: float,
        signs_as: str = "",
        proof: str = "",
        ends_s: float | None = None,
    ) -> str:
        """Create a token, link or session that is valid for `valid_s` seconds, and return its secret.

        The scope `read` is always added. See `Credential` for `signs_as`, `proof` and `ends_s`. Expired credentials are
        deleted on the way.
        """
        now = self._clock()
        self._delete(lambda each: each.expires_s <= now)
        secret = f"quorum_{secrets.token_urlsafe(32)}"
        credential = Credential(
            kind=kind,
            name=name,
            scopes=scopes | READ_ONLY,
            expires_s=min(now + valid_s, ends_s or inf),
            signs_as=signs_as,
            proof=proof,
            ends_s=ends_s,
        )
        with atomic_write(self._path(secret)) as part:
            part.touch(0o600)
            part.write_bytes(msgspec.json.encode(credential, order="deterministic"))
        return secret

    def link(
        self, url: str, name: str, scopes: frozenset[Scope], signs_as: str = "", ends_s: float | None = None
    ) -> str:
        """Return a link that logs one browser in. Its secret is in the fragment, which no proxy or preview sees."""
        return f"{url}/login#{self.issue('link', name, scopes & PERSONAL, LINK_S, signs_as, ends_s=ends_s)}"

    def find(self, kind: Kind, secret: str) -> Credential | None:
        """Return the credential of a secret; None if it is unknown, expired, revoked or of another kind."""
        found = _read(self._path(secret))
        return found if found is not None and found.kind == kind and self._clock() < found.expires_s else None

    def discard(self, secret: str) -> bool:
        """Delete the credential of a secret. Of several concurrent calls, only one returns True."""
        try:
            self._path(secret).unlink()
        except FileNotFoundError:
            return False
        return True

    def all(self) -> list[Credential]:
        """Return the valid credentials, sorted by name."""
        valid = (each for each in self._files().values() if self._clock() < each.expires_s)
        return sorted(valid, key=lambda each: (each.name, each.expires_s))

    def revoke(self, name: str) -> int:
        """Delete every credential with this name, and return their number."""
        return self._delete(lambda each: each.name == name)

    def _delete(self, is_chosen: Callable[[Credential], bool]) -> int:
        chosen = [path for path, each in self._files().items() if is_chosen(each)]
        for path in chosen:
            path.unlink(missing_ok=True)
        return len(chosen)

    def _files(self) -> dict[Path, Credential]:
        return {path: each for path in self._folder.glob("*.json") if (each := _read(path)) is not None}

    def _path(self, secret: str) -> Path:
        return self._folder / f"{digest(secret)}.json"


def _read(path: Path) -> Credential | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Credential)
    except FileNotFoundError, msgspec.DecodeError:
        return None
