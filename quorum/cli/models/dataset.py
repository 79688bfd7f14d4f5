"""`quorum models dataset`: writes questions, answers and outcomes of runs as fine-tuning data."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.printing import print_columns, say
from quorum.runs.time_span import parse_time
from quorum.schemas.errors import ArchiveError

if TYPE_CHECKING:
    from quorum.reports.dataset import DatasetManifest

DEFAULT_SHARE = 0.1


def export(
    runs: Annotated[list[Path], typer.Argument(metavar="RUN...", help="Folders of runs to export.")],
    out: Annotated[Path, typer.Option(help="New folder for the files.")],
    form: Annotated[
        Literal["chat", "openai", "bedrock"],
        typer.Option(
            "--format",
            help="`openai` and `bedrock` are those services' training formats. `chat` also includes the outcomes.",
        ),
    ] = "chat",
    share: Annotated[
        float | None,
        typer.Option(
            "--validation-share",
            min=0.0,
            max=0.9,
            help="Share of the questions, the newest, to keep for validation. 0 keeps none. Default: 0.1.",
        ),
    ] = None,
    split_at: Annotated[
        str | None,
        typer.Option(
            "--validation-from", help="Start of the validation period, in UTC. Use it instead of --validation-share."
        ),
    ] = None,
    only: Annotated[
        Literal["correct", "all"],
        typer.Option(help="With `correct`, export only answers that the later price move confirmed."),
    ] = "all",
    model: Annotated[str, typer.Option(help="Export only the answers of this model, by its name in the book.")] = "",
) -> None:
    """Export a run's questions, answers and outcomes as a dataset for fine-tuning.

    The examples are split by time into train.jsonl and validation.jsonl. Each question appears once, as the model read
    it. The two sets are separated by a gap as long as the longest prediction horizon, so that no outcome leaks from one
    into the other. manifest.json has counts and hashes. The same runs always give identical files.

    Example: quorum models dataset runs/btc --out data/btc --format openai --only correct
    """
    from quorum.reports.dataset import export as write

    if share is not None and split_at is not None:
        raise ArchiveError("use --validation-share or --validation-from, not both")
    at = parse_time(split_at)
    _print(write(runs, out, form, DEFAULT_SHARE if share is None else share, at, only, model))
    say(out / "manifest.json")


def _print(manifest: DatasetManifest) -> None:
    """Print the number of lines per file, model and label."""
    from quorum.reports.dataset import LABELS

    rows = [("file", "model", *LABELS, "lines")]
    for file in manifest.files:
        for model, counts in file.counts.items():
            cells = (f"{counts.get(label, 0):,}" for label in LABELS)
            rows.append((file.name, model, *cells, f"{sum(counts.values()):,}"))
    print_columns(rows)
    if manifest.split_at:
        gap = f"{manifest.purge_gap_s / 60:,.0f} min"
        say(f"split at {manifest.split_at}; {manifest.purged:,} purged in the {gap} before it")
