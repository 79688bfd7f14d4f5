"""The options that `quorum live`, `quorum paper` and `quorum ops worker` share."""

from pathlib import Path
from typing import Annotated, Literal

import typer

Name = Annotated[
    str,
    typer.Option(
        "--worker", help="Unique name of this worker, with which it keeps its Kafka partitions across a restart."
    ),
]
AcceptEdits = Annotated[
    bool, typer.Option("--accept-edits", help="Apply changes without asking. Unlike --yes, this agrees to no costs.")
]
Port = Annotated[
    int | None,
    typer.Option(
        min=0,
        max=65_535,
        help="Port of the web UI; 0 takes a free one. Default: 8600 if it is free, and no web UI on Kafka.",
    ),
]
MetricsPort = Annotated[
    int, typer.Option(min=0, max=65_535, help="Port for /metrics, /healthz and /readyz. 0 turns them off.")
]
MetricsHost = Annotated[str, typer.Option(help="Address on which metrics and health checks are served.")]
Start = Annotated[
    Literal["earliest", "latest"],
    typer.Option(
        "--from",
        help="Where in Kafka's input topics a new book starts to read. It also applies to roles that run no books.",
    ),
]
Processes = Annotated[
    int | None,
    typer.Option(min=1, help="Maximum number of processes on Kafka. The default depends on the cores and books."),
]
History = Annotated[
    str,
    typer.Option("--warm-up", help="Archive or lake whose newest bars warm up the indicators.", metavar="ARCHIVE"),
]
Lake = Annotated[
    str,
    typer.Option(
        help="Folder or s3://BUCKET/PREFIX that keeps the events as Parquet files. Without Kafka, the default is the"
        " folder of the book's log.",
        metavar="WHERE",
    ),
]
Every = Annotated[
    float, typer.Option("--every", min=0.1, help="Maximum time between two writes from Kafka to the lake, in seconds.")
]
Alerts = Annotated[
    Path | None, typer.Option(help="Send alerts to the channels that this file defines.", metavar="ROUTES.yaml")
]
VenueUrl = Annotated[
    str,
    typer.Option(
        "--venue-url",
        help="Address of a test venue to use instead of the real one. `quorum live` sends your venue keys there.",
        metavar="URL",
    ),
]
