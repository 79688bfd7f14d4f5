"""What each tutorial needs in order to run without the internet. The tests and the script for the pictures share it."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from deploy.kafka.broker import Broker, free_port
from tests.support.connectors.models.servers import VOTE, MessagesWire, made, serving
from tests.support.installed import User, copy_of_the_clone, new_user
from tests.support.kafka import NEVER_FENCED, storage
from tests.support.tutorials.nvda import TODAY, imitated_sources
from tests.support.tutorials.reader import Reader

FASTER = {"pip install": "uv pip install", "jupyterlab": "nbclient ipykernel"}
"""uv installs the same libraries, and these two parts of JupyterLab run the cells."""


@contextmanager
def installed() -> Iterator[User]:
    """Yield a user who has Quorum in a virtual environment, without extras, and its clone in ~/quorum."""
    with new_user() as user:
        user.own(copy_of_the_clone(user.home / "quorum"))
        user.install_in_environment()
        user.run("uv pip freeze | cut -d ' ' -f 1 | cut -d = -f 1 > base.txt", user.home)
        yield user


def remove_extras(user: User) -> None:
    """Uninstall what a tutorial has added, so that the next one has only the extras that it names."""
    user.run(
        "uv pip freeze | cut -d ' ' -f 1 | cut -d = -f 1 | grep -vxFf base.txt | xargs -r uv pip uninstall", user.home
    )


@contextmanager
def notebook(user: User) -> Iterator[Reader]:
    yield Reader(user, "notebook", FASTER)


@contextmanager
def ticker(user: User) -> Iterator[Reader]:
    """The last 90 days end on a fixed day, and both language models always say BUY."""
    vote = VOTE | {"stop_price": None, "target_price": None}
    gemini_votes = {
        "candidates": [{"content": {"role": "model", "parts": [{"text": json.dumps(vote)}]}, "finishReason": "STOP"}],
        "usageMetadata": {"promptTokenCount": 1000, "candidatesTokenCount": 50, "totalTokenCount": 1050},
    }
    with imitated_sources(user.empty_folder()) as variables, serving() as claude, serving() as gemini:
        claude.plays([MessagesWire().votes(json.dumps(vote))])
        gemini.plays([made(gemini_votes)])
        replaced = {
            "--ticker NVDA": f"--ticker NVDA --to {TODAY}",
            "anthropic:claude-haiku-4-5": f"anthropic:claude-haiku-4-5@{claude.url}",
            "gemini:gemini-3.5-flash": f"gemini:gemini-3.5-flash@{gemini.url}",
            "quorum serve": f"quorum serve --port {free_port()}",
        }
        yield Reader(user, "ticker", FASTER | replaced, variables)


@contextmanager
def paper(user: User) -> Iterator[Reader]:
    yield Reader(user, "paper", FASTER, is_live=True)


@contextmanager
def kafka(user: User) -> Iterator[Reader]:
    """The reader's programs use topics without a namespace, so they get a new broker, set up like Docker's."""
    settings = NEVER_FENCED | {"auto.create.topics.enable": "true"}
    with storage() as folder, Broker(Path(folder), settings=settings) as broker:

        def stop_all_but_s3(reader: Reader) -> None:
            while len(reader.running) > 1:
                terminal = reader.running.pop()
                terminal.interrupt()
                terminal.wait()
            broker.kill()

        replaced = {
            "docker run": "true",
            "127.0.0.1:9092": broker.bootstrap,
            "5555": str(free_port()),
            "--port 8600": "--port 0",
        }
        done_by = {"docker rm --force kafka": stop_all_but_s3}
        yield Reader(user, "kafka", FASTER | replaced, {"AWS_EC2_METADATA_DISABLED": "true"}, done_by, is_live=True)
