"""Makes HTTP clients cheap to create: these tests create hundreds, and reach only local servers."""

from pathlib import Path

import certifi
import pytest

END = "-----END CERTIFICATE-----\n"


@pytest.fixture(scope="session")
def one_authority(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A file with the first of certifi's certificates."""
    path = tmp_path_factory.mktemp("authority") / "one.pem"
    path.write_text(certifi.contents().partition(END)[0] + END)
    return path


@pytest.fixture(autouse=True)
def few_authorities(one_authority: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each client of ccxt or httpx would spend 40 ms on loading all certificates."""
    monkeypatch.setattr(certifi, "where", lambda: str(one_authority))
    monkeypatch.setenv("SSL_CERT_FILE", str(one_authority))
