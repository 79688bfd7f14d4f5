"""Storage policy of a lake: encryption, retention, and when objects move to cheaper storage.

The policy is stored in the lake itself, as `lake.json` at its root, so that every writer follows it.
"""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from quorum.connectors.store.protocol import Store
from quorum.schemas.errors import StoreError

POLICY_KEY = "lake.json"
SEVEN_YEARS_DAYS = 2557
RETAINED = ("proposals", "risk-decisions", "signals", "verdicts", "orders", "fills", "paper-fills", "journal")
"""Topics whose objects Object Lock retains by default."""
TIER_AFTER_DAYS = 30
NO_ENCRYPTION = "encryption: objects are stored as they are, so encrypt the disks"
NO_TIERING = "Intelligent-Tiering: old objects do not move to cheaper storage"


class Policy(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Content of `lake.json`."""

    v: Literal[1] = 1
    encryption: Literal["", "AES256", "aws:kms"] = "AES256"
    """Server-side encryption that S3 applies to every object; empty if the service has none."""
    kms_key: str = ""
    """Id or ARN of the KMS key; empty with `aws:kms` selects the account's default key for S3."""
    lock: Literal["", "governance", "compliance"] = ""
    """Object Lock mode: none, one that privileged users can lift (governance), or one that nobody can (compliance)."""
    retain_days: dict[str, Annotated[int, Meta(ge=1, le=36_500)]] = msgspec.field(
        default_factory=lambda: dict.fromkeys(RETAINED, SEVEN_YEARS_DAYS)
    )
    """Retention in days by topic; applies only with Object Lock."""
    tier_after_days: Annotated[int, Meta(ge=0, le=36_500)] = TIER_AFTER_DAYS
    """Age in days at which objects move to Intelligent-Tiering; 0 means never."""

    def retained_days(self, key: str) -> int:
        """Return for how many days the object at `key` may not be deleted; 0 if it is not retained.

        Plans and chain heads are never locked, because the archiver overwrites and removes them.
        """
        topic = topic_of(key)
        passing = key.endswith((".plan", "/head"))
        return self.retain_days.get(topic, 0) if self.lock and not passing else 0


def topic_of(key: str) -> str:
    """Return the topic of a lake's object, or an empty string if it belongs to none."""
    layer, _, inner = key.partition("/")
    if layer == "journal":
        return layer
    topic, below, _ = inner.partition("/")
    return topic if below and layer in {"raw", "manifests"} else ""


def load_policy(store: Store) -> Policy:
    """Read the policy of the lake at the store's root, or return the default if it has none. Raises StoreError."""
    data = store.get(POLICY_KEY)
    if data is None:
        return Policy()
    try:
        return msgspec.json.decode(data, type=Policy)
    except msgspec.MsgspecError as error:
        raise StoreError(
            f"{store.where}/{POLICY_KEY}: {error}; run `quorum ops lake setup` to write it again"
        ) from None


def encoded_policy(policy: Policy) -> bytes:
    """Return the content of `lake.json` for a policy."""
    return msgspec.json.format(msgspec.json.encode(policy, order="sorted"), indent=2) + b"\n"
