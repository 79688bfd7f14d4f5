"""Opens a store by its address and writes the policy of a lake."""

from pathlib import Path

from quorum.connectors.store.policy import NO_ENCRYPTION, NO_TIERING, POLICY_KEY, Policy, encoded_policy
from quorum.connectors.store.protocol import S3_PREFIX, FolderStore, Store
from quorum.schemas.errors import StoreError


def open_store(where: str) -> Store:
    """Return the store at a folder or at `s3://BUCKET/PREFIX`. Reads nothing yet."""
    if where.startswith(S3_PREFIX):
        from quorum.connectors.store.s3 import S3Store  # noqa: PLC0415 - boto3 is slow to import, and a folder does not need it

        return S3Store(where)
    return FolderStore(Path(where))


def apply_policy(where: str, policy: Policy) -> list[str]:
    """Save the storage policy (encryption, retention, tiering) of the lake at `where`, as far as its store supports it.

    Return a line for each unsupported feature. Raises StoreError, and leaves `lake.json` unchanged, if the store cannot
    provide the policy's lock or KMS key.
    """
    if policy.kms_key and policy.encryption != "aws:kms":
        raise StoreError(f"{where}: a KMS key needs the encryption aws:kms")
    if where.startswith(S3_PREFIX):
        from quorum.connectors.store.s3 import BucketSetup  # noqa: PLC0415 - as above

        return BucketSetup(where, policy).apply()
    if policy.lock:
        raise StoreError(f"{where}: folders have no Object Lock; leave out --lock, or use a bucket")
    if policy.encryption == "aws:kms":
        raise StoreError(f"{where}: folders are not encrypted; leave out --kms-key, or use a bucket")
    open_store(where).put(POLICY_KEY, encoded_policy(policy))
    return [NO_ENCRYPTION, NO_TIERING]
