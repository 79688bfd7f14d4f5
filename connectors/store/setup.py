"""Sets up a lake in a bucket, with the features that its service has.

Services that are compatible with S3 refuse some features, and accept others without applying them. So each feature is
tried and read back. A missing default is reported; a missing lock or KMS key, which the user asked for, is an error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

from botocore import exceptions as failures
from msgspec.structs import replace

from quorum.connectors.store.policy import NO_ENCRYPTION, NO_TIERING, POLICY_KEY, encoded_policy
from quorum.connectors.store.s3 import S3Store, code_of
from quorum.schemas.errors import StoreError

PROBE_KEY = f"{POLICY_KEY}.probe"
NO_DIGESTS = "SHA-256 digests: objects are downloaded to compute them"
NO_CONDITIONS = "conditional writes: two archivers could overwrite each other, so run only one"
_UNSUPPORTED = frozenset(
    "NotImplemented XNotImplemented NotSupported MethodNotAllowed InvalidArgument InvalidRequest InvalidStorageClass "
    "InvalidEncryptionAlgorithmError MalformedXML".split()
)
"""Errors with which services refuse a feature. Missing rights and failures must not turn a feature off."""
Response: TypeAlias = dict[str, Any]


class BucketSetup(S3Store):
    """A bucket, as its administrator uses it."""

    def apply(self) -> list[str]:
        """Write as much of the policy as the service supports, and return what it lacks. Raises StoreError."""
        wanted = self.policy
        if wanted.lock and not self._has_object_lock():
            raise StoreError(
                f"{self.where}: the bucket has no Object Lock; enable it for the bucket, or leave out --lock"
            )
        if not self._encrypts():
            self.policy = replace(self.policy, encryption="")
        lacks = [NO_ENCRYPTION] * (self.policy.encryption != wanted.encryption) + self._probe_writes()
        if not self._set_tiering():
            self.policy = replace(self.policy, tier_after_days=0)
            lacks.append(NO_TIERING)
        self.put(POLICY_KEY, encoded_policy(self.policy))
        return lacks

    def _attempt(self, call: Callable[..., Response], *also: str, **request: object) -> Response | None:
        """Return the response to a request; None if the feature is refused, or for one of the errors in `also`."""

        def attempt() -> Response | None:
            try:
                return call(**{"Bucket": self.bucket} | request)
            except failures.ClientError as error:
                if code_of(error) not in _UNSUPPORTED.union(also):
                    raise
                return None

        return self._call("", attempt)

    def _has_object_lock(self) -> bool:
        found = self._attempt(self._client.get_object_lock_configuration, "ObjectLockConfigurationNotFoundError") or {}
        return bool(found.get("ObjectLockConfiguration", {}).get("ObjectLockEnabled") == "Enabled")

    def _encrypts(self) -> bool:
        """Return whether objects are encrypted as the policy says. Raises StoreError if its KMS key is not used."""
        is_kms = self.policy.encryption == "aws:kms"
        without_kms = ["InternalError"] * is_kms  # SeaweedFS's answer if it has no key service
        response = self._attempt(self._client.put_object, *without_kms, **self._object(PROBE_KEY, b"probe")) or {}
        self.delete(PROBE_KEY)
        is_encrypted = response.get("ServerSideEncryption", "") == self.policy.encryption
        if is_kms and not is_encrypted:
            raise StoreError(f"{self.where}: the service does not encrypt with this KMS key; leave out --kms-key")
        return bool(is_encrypted)

    def _probe_writes(self) -> list[str]:
        """Return what the service lacks of the features that need no setting."""
        self.put(PROBE_KEY, b"probe")
        try:
            head = self._attempt(self._client.head_object, Key=self._key(PROBE_KEY), ChecksumMode="ENABLED") or {}
            overwrites = self.create(PROBE_KEY, b"again")
        finally:
            self.delete(PROBE_KEY)
        return [NO_DIGESTS] * ("ChecksumSHA256" not in head) + [NO_CONDITIONS] * overwrites

    def _set_tiering(self) -> bool:
        """Set or remove this prefix's lifecycle rule, and keep all others. Return whether the service has done so."""
        name, days, before = f"quorum:{self._prefix}", self.policy.tier_after_days, self._lifecycle()
        rules = [rule for rule in before if rule.get("ID") != name]
        moves = [{"Days": days, "StorageClass": "INTELLIGENT_TIERING"}] if days else None
        if moves:
            rules.append({"ID": name, "Filter": {"Prefix": self._prefix}, "Status": "Enabled", "Transitions": moves})
        if rules == before:
            return True
        if not rules:
            return self._attempt(self._client.delete_bucket_lifecycle) is not None
        put = self._client.put_bucket_lifecycle_configuration
        if self._attempt(put, LifecycleConfiguration={"Rules": rules}) is None:
            return False
        # Amazon S3 may show the old rules for a while, so only a rule without its transition is a sign.
        return all(rule.get("Transitions") for rule in self._lifecycle() if moves and rule.get("ID") == name)

    def _lifecycle(self) -> list[Response]:
        found = self._attempt(self._client.get_bucket_lifecycle_configuration, "NoSuchLifecycleConfiguration") or {}
        return list(found.get("Rules", ()))
