"""Creates boto3's session, which must find the AWS keys that were taken out of the environment."""

from __future__ import annotations

from boto3.session import Session
from botocore.session import Session as CoreSession
from botocore.session import get_session
from botocore.tokens import ScopedEnvTokenProvider

from quorum.runtime.environment import VARIABLES, WITHHELD


def new_session(region: str | None = None) -> Session:
    """Return a boto3 session that also finds the AWS keys that `withhold_keys` has removed from the environment."""
    session = get_session()
    if file := WITHHELD.get("AWS_SHARED_CREDENTIALS_FILE"):  # before the profiles are read
        session.set_config_variable("credentials_file", file)
    # AWS's other SDKs and its command line read AWS_REGION first, but boto3 reads only AWS_DEFAULT_REGION.
    made = Session(botocore_session=session, region_name=region or VARIABLES.get("AWS_REGION") or None)
    _find_withheld_keys(session)
    return made


def _find_withheld_keys(session: CoreSession) -> None:
    """Let AWS's credential chain see the variables that were taken out of the environment. It has no option for it."""
    session.register_component("token_provider", ScopedEnvTokenProvider(session, VARIABLES))
    provider = session.get_component("credential_provider").get_provider
    provider("env").environ = provider("container-role")._environ = VARIABLES  # noqa: SLF001
    web_identity = provider("assume-role-with-web-identity")
    web_identity._get_env_config = lambda setting: VARIABLES.get(f"AWS_{setting.upper()}")  # noqa: SLF001
