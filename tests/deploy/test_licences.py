"""Runtime dependencies carry no license that restricts users more than Apache-2.0 does."""

import re
from importlib.metadata import PackageNotFoundError, metadata
from pathlib import Path

ROOT = Path(__file__).parents[2]
PERMISSIVE = re.compile(
    r"\b(MIT|Apache|0?BSD|ISC|PSF|Python Software Foundation|Zlib|Repoze|CNRI|CC0|MPL|Mozilla)\b", re.IGNORECASE
)
"""Licenses that are accepted; MPL-2.0 is, because it covers only changes to its own files."""
BINDING = re.compile(r"GPL|General Public|SSPL|BUSL|Business Source|Commons Clause|Non-?Commercial", re.IGNORECASE)


def licence_of(package: str) -> str:
    """Return the license in a package's metadata, or an empty text if it is not installed on this platform."""
    try:
        fields = metadata(package)
    except PackageNotFoundError:
        return ""
    classes = [each for each in fields.get_all("Classifier") or [] if each.startswith("License ::")]
    words = [each[:200] for each in fields.get_all("License") or []]  # some packages put the full license text there
    return "; ".join([*(fields.get_all("License-Expression") or []), *classes, *words])


def test_every_runtime_dependency_has_a_permissive_license() -> None:
    lock = (ROOT / "requirements/runtime.lock").read_text("utf-8")
    licences = {name: licence_of(name) for name in re.findall(r"^([a-z0-9-]+)==", lock, re.MULTILINE)}
    known = {name: licence for name, licence in licences.items() if licence}
    installed = (ROOT / "requirements/dev.lock").read_text("utf-8")  # it lacks most of the extra `local`
    assert len(known) > 0.9 * sum(f"{name}==" in installed for name in licences)
    assert {name: each for name, each in known.items() if BINDING.search(each) or not PERMISSIVE.search(each)} == {}
