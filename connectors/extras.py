"""Tells the user how to install a missing package, with a command that suits the way Quorum was installed."""

import json
import re
import sys
from importlib.metadata import distribution
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import urlsplit

from quorum.schemas.errors import QuorumError

DISTRIBUTION = "quorum-trading"
_MODULES = {
    "live": "aiohttp alpaca apprise ccxt feedparser ib_async prometheus_client requests telegram tenacity"
    " watchfiles yfinance",
    "models": "anthropic genai_prices httpx2 mcp openai pydantic_ai",
    "kafka": "aiokafka authlib aws_msk_iam_sasl_signer confluent_kafka faust mode psycopg",
    "research": "boto3 botocore databento_dbn duckdb gymnasium lightgbm optuna plotly ray",
    "local": "huggingface_hub onnxruntime pypdf tokenizers xllamacpp",
    "training": "bitsandbytes convert_hf_to_gguf peft psutil safetensors torch transformers",
}
EXTRA_OF = {module: extra for extra, modules in _MODULES.items() for module in modules.split()}
"""For each optional module, an extra that installs it."""


def not_installed(module: str, extra: str = "") -> str:
    """Return the sentence for a missing module, with the command that installs it. See `command_for`."""
    return f"{module} is not installed; run {command_for(module, extra)}"


def missing_package[E: QuorumError](kind: type[E], module: str, extra: str = "", before: str = "") -> E:
    """Return the error for a missing module. Its fact `install` is the command. `before` begins its sentence."""
    problem = f"{before}{module} is not installed"
    install = command_for(module, extra)
    return kind(f"{problem}; run {install}", code="not_installed", module=module, problem=problem, install=install)


def command_for(module: str, extra: str = "") -> str:
    """Return the command that installs a missing module.

    `extra` names the extra to install, or several with commas. The default is the module's own extra or, if it has
    none, the package of that name.
    """
    extra = extra or EXTRA_OF.get(module, "")
    arguments = _from_origin(extra) if extra else [module]
    return install_command(*arguments)


def install_command(*arguments: str) -> str:
    """Return the shell command that installs requirements, such as `pandas`, into the environment of this process.

    The command names this Python, because `pip` on the PATH often belongs to another environment.
    """
    python = _quoted(sys.executable)
    requirements = " ".join(map(_quoted, arguments))
    if find_spec("pip"):
        return f"{python} -m pip install {requirements}"
    installer = "uv pip install --python {}" if _is_made_by_uv() else "pip --python {} install"
    return f"{installer.format(python)} {requirements}"


def _from_origin(extras: str) -> list[str]:
    """Return the installer's arguments that add extras from where Quorum was installed, as PEP 610 records it.

    Quorum is on no package index, so its name alone could fetch a stranger's package.
    """
    from urllib.request import url2pathname  # noqa: PLC0415 - slow to import, and every command imports this module

    origin = json.loads(distribution(DISTRIBUTION).read_text("direct_url.json") or "{}")
    url = origin.get("url", "")
    if repository := origin.get("vcs_info"):
        url = url.replace("file:///", "file://localhost/")  # pip 24.0 refuses a requirement without a host
        return [f"{DISTRIBUTION}[{extras}] @ {repository['vcs']}+{url}@{repository['commit_id']}"]

    path = Path(url2pathname(urlsplit(url).path))
    if not (url.startswith("file:") and path.exists()):
        return _libraries_of(extras)
    is_editable = origin.get("dir_info", {}).get("editable")
    return ["-e", f"{path}[{extras}]"] if is_editable else [f"{path}[{extras}]"]


def _libraries_of(extras: str) -> list[str]:
    """Return the requirements of extras, including those of the extras that they contain."""
    libraries: list[str] = []
    for line in distribution(DISTRIBUTION).requires or ():
        requirement, _, marker = line.partition(";")
        if not any(f'extra == "{extra}"' in marker for extra in extras.split(",")):
            continue
        contained = re.fullmatch(rf"{DISTRIBUTION}\[(.+)\]", requirement)
        libraries += _libraries_of(contained[1]) if contained else [requirement]
    return list(dict.fromkeys(libraries))


def _is_made_by_uv() -> bool:
    settings = Path(sys.prefix, "pyvenv.cfg")
    return settings.is_file() and any(line.startswith(b"uv =") for line in settings.read_bytes().splitlines())


def _quoted(word: str) -> str:
    """Use double quotes, which the shells of Windows understand too."""
    return f'"{word}"' if any(each in word for each in " []'()&<>") else word
