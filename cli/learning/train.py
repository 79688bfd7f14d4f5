"""`quorum train`: turns runs into examples, trains a model on them, and measures it."""

from __future__ import annotations

import typer

from quorum.cli.learning import evaluate, examples, lora

commands = typer.Typer(name="train", no_args_is_help=True, rich_markup_mode=None)


@commands.callback()
def train() -> None:
    """Train a model of your own from the log, and measure it."""


def register(app: typer.Typer) -> None:
    """Add the command group."""
    commands.command("data")(examples.data)
    commands.command("lora")(lora.lora)
    commands.command("quantize")(lora.quantize)
    commands.command("evaluate")(evaluate.evaluate)
    app.add_typer(commands)
