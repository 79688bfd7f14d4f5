"""Creates boto3's session, with faster ways to load its service descriptions and to parse timestamps."""

from __future__ import annotations

import gzip
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from email.utils import parsedate_to_datetime
from functools import cache
from pathlib import Path

import msgspec
from boto3.session import Session
from botocore.loaders import JSONFileLoader, Loader
from botocore.session import Session as CoreSession
from botocore.session import get_session
from botocore.tokens import ScopedEnvTokenProvider
from botocore.utils import parse_timestamp

from quorum.connectors.environment import VARIABLES, WITHHELD

_TIMES: dict[str, Callable[[str], datetime]] = {"Z": datetime.fromisoformat, "T": parsedate_to_datetime}
"""Time parsers by the text's last letter: ISO 8601 as in listings, and the format of HTTP headers."""


def new_session(region: str | None = None) -> Session:
    """Return a session that behaves like boto3's default one, and creates its first client in half the time."""
    session = get_session()
    if file := WITHHELD.get("AWS_SHARED_CREDENTIALS_FILE"):  # before the profiles are read
        session.set_config_variable("credentials_file", file)
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=parse_time)
    paths = session.get_component("data_loader").search_paths
    session.register_component("data_loader", _Loader(paths, _FileLoader(), include_default_search_paths=False))
    made = Session(botocore_session=session, region_name=region)
    _find_withheld_keys(session)
    return made


def _find_withheld_keys(session: CoreSession) -> None:
    """Let AWS's credential chain see the variables that were taken out of the environment. It has no option for it."""
    session.register_component("token_provider", ScopedEnvTokenProvider(session, VARIABLES))
    provider = session.get_component("credential_provider").get_provider
    provider("env").environ = provider("container-role")._environ = VARIABLES  # noqa: SLF001
    web_identity = provider("assume-role-with-web-identity")
    web_identity._get_env_config = lambda setting: VARIABLES.get(f"AWS_{setting.upper()}")  # noqa: SLF001


def parse_time(text: object) -> datetime:
    """Parse a timestamp as botocore does, with a fast path for common formats: every object of a listing has one."""
    if isinstance(text, str) and (parse := _TIMES.get(text[-1:])):
        with suppress(ValueError):
            return parse(text)
    found: datetime = parse_timestamp(text)
    return found


class _Loader(Loader):  # type: ignore[misc]  # botocore has no types
    def list_available_services(self, type_name: str) -> list[str]:
        """Return the names in the data folders. Botocore would look into each of over 400, twice for one client."""
        folders = [folder for folder in map(Path, self.search_paths) if folder.is_dir()]
        return sorted({entry.name for folder in folders for entry in folder.iterdir()})


class _FileLoader(JSONFileLoader):  # type: ignore[misc]  # as above
    @staticmethod
    @cache
    def load_file(file_path: str) -> object:
        """Return the JSON at a path without suffix, or None if there is none. All sessions share the result."""
        plain, packed = Path(f"{file_path}.json"), Path(f"{file_path}.json.gz")
        if plain.is_file():
            return msgspec.json.decode(plain.read_bytes())
        return msgspec.json.decode(gzip.decompress(packed.read_bytes())) if packed.is_file() else None
