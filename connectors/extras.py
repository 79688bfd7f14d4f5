"""Tells the user how to install a missing package, with a command that suits the way Quorum was installed."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from pathlib import Path

DISTRIBUTION = "quorum-trading"
_MODULES = {
    "live": "aiohttp alpaca apprise ccxt feedparser finnhub ib_async prometheus_client requests telegram tenacity"
    " watchfiles yfinance",
    "models": "anthropic genai_prices httpx2 mcp openai pydantic_ai",
    "kafka": "aiokafka authlib aws_msk_iam_sasl_signer confluent_kafka faust mode psycopg",
    "research": "boto3 botocore databento_dbn duckdb gymnasium lightgbm optuna plotly ray",
    "local": "huggingface_hub onnxruntime pypdf tokenizers xllamacpp",
    "training": "gguf peft torch transformers",
}
EXTRA_OF = {module: extra for extra, modules in _MODULES.items() for module in modules.split()}
"""For each optional module, an extra that installs it."""


def not_installed(module: str, extra: str = "") -> str:
    """Return the error for a missing module, with the command that installs it.

    `extra` names the extra to install, or several with commas. The default is the module's own extra or, if it has
    none, the package of that name.
    """
    extra = extra or EXTRA_OF.get(module, "")
    return f"{module} is not installed; run {install_command(f'{DISTRIBUTION}[{extra}]' if extra else module)}"


def install_command(requirement: str) -> str:
    """Return the shell command that installs a requirement, such as `pandas`, into the environment of this process.

    The command names this Python, because `pip` on the PATH often belongs to another environment. Here, the installer
    finds Quorum already installed and reads its extras. Anywhere else, it would look for Quorum on a package index.
    """
    python = _quoted(sys.executable)
    requirement = _quoted(requirement)
    if find_spec("pip"):
        return f"{python} -m pip install {requirement}"
    installer = "uv pip install --python {}" if _is_made_by_uv() else "pip --python {} install"
    return f"{installer.format(python)} {requirement}"


def _is_made_by_uv() -> bool:
    settings = Path(sys.prefix, "pyvenv.cfg")
    return settings.is_file() and any(line.startswith(b"uv =") for line in settings.read_bytes().splitlines())


def _quoted(word: str) -> str:
    """Use double quotes, which the shells of Windows understand too."""
    return f'"{word}"' if any(each in word for each in " []'()&") else word
