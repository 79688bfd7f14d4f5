"""`quorum models train`: makes examples, trains an adapter or a boosted rule, and measures the result."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from quorum.cli.models.versions import DEFAULT_REGISTRY, REGISTRY
from quorum.cli.options import Archive, End, Overrides, Start, ignore_options, pairs, refuse_options
from quorum.cli.printing import fail, print_columns, print_json, print_table, say
from quorum.display.choices import one_of
from quorum.runs.time_span import parse_span, parse_time
from quorum.schemas.errors import ArchiveError, BookError

if TYPE_CHECKING:
    from quorum.research.learning.boost.train import Examples, WalkForwardPeriod
    from quorum.research.learning.card import Measurement
    from quorum.research.learning.data.examples import Kind
    from quorum.research.learning.evaluation.evaluate import Evaluation
    from quorum.research.learning.evaluation.scores import Table
    from quorum.research.learning.lora.settings import Hardware, LoraSettings

MS_PER_MIN = 60_000
WEEK_MIN = 7 * 24 * 60
TITLES = {
    "headline": "Held-out headlines; lead: the first model's macro_f1 minus this voter's",
    "outcome": "Later prices; lead: the first model's profit_bps per question, after costs, minus this voter's",
    "teacher": "The teacher's later votes; lead: the first model's accuracy minus this voter's",
    "distillation": "Distillation",
    "serving": "Serving",
}
SCORES_PER_BLOCK = 4
WHOLE_FROM = 20
"""Scores of this size are printed without decimals."""
Takes = Annotated[
    list[str] | None,
    typer.Option(
        metavar="KIND=N",
        help="Use at most N examples of a kind, evenly spread, as in outcome=500. The kinds are headline,"
        " outcome, teacher, concept and explanation.",
    ),
]


def data(
    out: Annotated[Path, typer.Option(help="New folder for the examples.")],
    runs: Annotated[list[Path] | None, typer.Argument(metavar="[RUN]...", help="Runs with a full log.")] = None,
    labeled: Annotated[
        list[Path] | None,
        typer.Option(
            help='File of JSON lines such as {"text": "…", "label": "bullish"}. The other labels are bearish and'
            " neutral."
        ),
    ] = None,
    labeled_until: Annotated[
        str | None, typer.Option(help="Date by which all labeled texts were written, in UTC. Required with --labeled.")
    ] = None,
    teacher: Annotated[
        str,
        typer.Option(help="Label the questions with this model's recorded answers, instead of the later price moves."),
    ] = "",
    horizon_min: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=WEEK_MIN,
            help="Prediction horizon, in minutes. Default: the book's `strategy.bias_ttl_min`.",
        ),
    ] = None,
    validation_from: Annotated[str | None, typer.Option(help="Start of the validation period, UTC.")] = None,
    test_from: Annotated[
        str | None,
        typer.Option(
            help="Start of the test period, in UTC. By default, validation and test each get a tenth of the examples."
        ),
    ] = None,
) -> None:
    """Make training examples from runs and labeled texts.

    A run yields three kinds of example: its questions, each labeled with the action that would have been profitable
    after costs; explanations of its trades and risk decisions; and "smart money" chart patterns in its bars. To learn
    from a live log in a lake, backtest on that lake first.

    The examples are split by time into training, validation and test sets. No outcome, prompt or near-duplicate text
    appears in more than one set.

    Example: quorum models train data runs/btc --out runs/examples
    """
    from quorum.display.console import fetch_progress
    from quorum.display.formats import moment
    from quorum.research.learning.data.build import Recipe, build_examples
    from quorum.research.learning.data.examples import KINDS, SPLITS

    if not runs and not labeled:
        raise BookError("there is nothing to learn from; name a run, or a file with --labeled")
    if labeled and labeled_until is None:
        raise BookError("--labeled needs --labeled-until, so that a backtest can tell whether it looks ahead")
    first, second = parse_span(validation_from, test_from, ("--validation-from", "--test-from"))
    if (first is None) != (second is None):
        raise BookError("set both --validation-from and --test-from, or neither")
    starts = None if first is None or second is None else (first, second)
    recipe = Recipe(
        runs or (), labeled or (), parse_time(labeled_until) or 0, teacher, (horizon_min or 0) * MS_PER_MIN, starts
    )
    with fetch_progress("reading", len(recipe.runs) + len(recipe.labeled) + 1) as advance:
        manifest = build_examples(recipe, out, lambda: advance(1))
    counts = manifest.counts
    kinds = [kind for kind in KINDS if any(kind in each for each in counts.values())]
    print_columns([("kind", *SPLITS), *((kind, *(f"{counts[n].get(kind, 0):,}" for n in SPLITS)) for kind in kinds)])
    if manifest.test_from:
        say(f"validation from {moment(manifest.validation_from)}, test from {moment(manifest.test_from)} UTC")
    say(*(f"dropped {count:,}: {reason}" for reason, count in manifest.dropped.items()), out)


def parse_takes(takes: Sequence[str] | None) -> dict[Kind, int]:
    """Parse the options of `--take`, such as `outcome=600`, into the maximum number of examples of each kind.

    Raises QuorumError if one is invalid.
    """
    from quorum.research.learning.data.examples import KINDS

    found = pairs("--take", takes, "KIND=N, such as outcome=600", r"\d+")
    return {one_of(KINDS, kind, "kind of example"): int(count) for kind, count in found.items()}


def evaluate(
    model: Annotated[Path, typer.Argument(help="Folder of a trained model.")],
    data: Annotated[Path, typer.Option(help="Folder from `quorum models train data`; its test split is used.")],
    beside: Annotated[
        list[Path] | None, typer.Option(help="Another model to compare, such as the untrained one.")
    ] = None,
    take: Takes = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print evaluation.json instead of the tables.")] = False,
) -> None:
    """Score a trained model on its test set, running it with llama.cpp as a book would.

    For comparison, the built-in voters and two baselines (always HOLD, and always the most common label) answer the
    same questions. Every score has a 95 % confidence interval, and differences between models use paired intervals. The
    model's scores are added to its model card, and all scores are saved in evaluation.json in its folder.

    Example: quorum models train evaluate runs/model --data runs/examples --beside runs/untrained
    """
    evaluate_and_print([model, *(beside or ())], data, parse_takes(take), as_json=as_json)


def evaluate_and_print(
    folders: Sequence[Path], data: Path, most: Mapping[Kind, int], *, as_json: bool = False
) -> Evaluation:
    """Score the trained models in `folders` on the test examples in `data`, and print and return the scores.

    `most` limits the number of examples of each kind. The scores are also saved in the first model's folder.
    """
    from quorum.display.console import counted_progress
    from quorum.research.learning.evaluation.evaluate import evaluate as measure

    with counted_progress("asking") as progress:
        found = measure(folders, data, most, progress)
    if as_json:
        print_json(found)
        return found
    for name, table in found.tables.items():
        say(TITLES[name])
        _print_scores(table)
    say(*found.cautions)
    return found


def _print_scores(table: Table) -> None:
    """Print a table in blocks of a few scores. A score that was measured on fewer cases than the rest says so."""
    scores = list(dict.fromkeys(score for row in table.values() for score in row))
    cases = max(metric.count for row in table.values() for metric in row.values())
    for start in range(0, len(scores), SCORES_PER_BLOCK):
        block = scores[start : start + SCORES_PER_BLOCK]
        rows = [(name, *(_cell(row[n], cases) if n in row else "" for n in block)) for name, row in table.items()]
        print_columns([(f"{cases:,} cases", *block), *rows])
        say("")


def _cell(metric: Measurement, cases: int) -> str:
    value, low, high = (
        f"{each:z.{0 if metric.high >= WHOLE_FROM else 3}f}" for each in (metric.value, metric.low, metric.high)
    )
    return f"{value} [{low}, {high}]" + ("" if metric.count == cases else f" of {metric.count:,}")


def lora(
    ctx: typer.Context,
    data: Annotated[Path, typer.Option(help="Folder from `quorum models train data`.")],
    base: Annotated[str, typer.Option(help="Model to start from: a folder, or its name at Hugging Face.")] = "",
    version: Annotated[
        str,
        typer.Option("--from", metavar="VERSION", help="Retrain this registered version. Use it instead of --base."),
    ] = "",
    registry: Annotated[Path, REGISTRY] = DEFAULT_REGISTRY,
    out: Annotated[Path, typer.Option(help="New folder for the model, or that of an interrupted training.")] = Path(
        "runs/model"
    ),
    take: Takes = None,
    rank: Annotated[int, typer.Option(min=1, max=512, help="Rank of the adapter.")] = 16,
    alpha: Annotated[int, typer.Option(min=1, help="The adapter is scaled by alpha / rank.")] = 32,
    depth: Annotated[
        int,
        typer.Option(
            min=0, help="Keep only the first N layers. The model then votes faster, but cannot write text. 0 keeps all."
        ),
    ] = 0,
    layers: Annotated[
        int, typer.Option(min=0, help="Train only the last N layers, which is faster. 0 trains all.")
    ] = 0,
    epochs: Annotated[int, typer.Option(min=0, help="Passes over the examples; 0 writes the untrained model.")] = 1,
    batch: Annotated[int, typer.Option(min=1, help="Examples per step.")] = 16,
    learning_rate: Annotated[float, typer.Option(help="Peak learning rate.")] = 5e-4,
    check_every: Annotated[int, typer.Option(min=1, help="Steps between validations and checkpoints.")] = 100,
    patience: Annotated[int, typer.Option(min=1, help="Stop after this many validations without improvement.")] = 3,
    seed: Annotated[
        int, typer.Option(min=0, max=2**32, help="Seed for the initial weights and the order of the examples.")
    ] = 0,
    threads: Annotated[
        int | None, typer.Option(min=1, help="Number of CPU threads. Use 1 on a busy machine. Default: all cores.")
    ] = None,
    gpu_memory_gib: Annotated[
        float | None, typer.Option(min=1, help="Use at most this much of the GPU's memory. Default: all that is free.")
    ] = None,
) -> None:
    """Train a LoRA adapter, merge it, and write the model as GGUF.

    The base may be a Llama, Qwen, Mistral or Gemma. Training uses an NVIDIA GPU if there is one, and fits itself to the
    free memory, in 4 bits if it must. Repeat the command to resume after an interruption. The folder then contains
    model.gguf for `kind: local`, a Modelfile for Ollama, merged/ for vLLM, the learning curves and the model's card.

    --from retrains a registered version on new examples, with the same base model, settings and seed. The old and the
    new model then answer the new test set, whose size --take can limit. The new model is registered if it scores higher
    and is not clearly worse on any measure. Otherwise the exit code is 1. No book changes until a person runs `quorum
    models accept`, so retraining is safe to schedule every night.

    Example: quorum models train lora --base HuggingFaceTB/SmolLM2-135M-Instruct --data runs/examples

    Example: quorum models train lora --from smol-3fa9c2d1 --data nightly/examples --out nightly/model
    """
    from quorum.research.learning.lora.settings import Hardware, LoraSettings

    hardware = Hardware(threads, gpu_memory_gib)
    if bool(base) == bool(version):
        raise BookError("give either --base, to train a new model, or --from, to train a version again")
    if version:
        refuse_options(
            ctx, "--from, which keeps the version's settings", *set(LoraSettings.__struct_fields__) - {"take"}
        )
        _retrain(version, registry, data, out, take, hardware)
        return
    ignore_options(ctx, "--base", "registry")
    if not 0 < learning_rate <= 1:
        raise BookError(f"--learning-rate {learning_rate} must be above 0 and at most 1; try 0.0005")
    settings = LoraSettings(
        seed=seed,
        rank=rank,
        alpha=alpha,
        depth=depth,
        layers=layers,
        epochs=epochs,
        batch=batch,
        learning_rate=learning_rate,
        check_every=check_every,
        patience=patience,
        take=parse_takes(take),
    )
    train_and_print(base, data, out, settings, hardware)
    say(f"next: quorum models train evaluate {out} --data {data}")


def _retrain(name: str, registry: Path, data: Path, out: Path, take: list[str] | None, hardware: Hardware) -> None:
    """Train with a version's base, settings and seed, and register the result. Exits 1 unless it measures better."""
    from quorum.research.learning import registry as versions
    from quorum.research.learning.card import CARD, read_card
    from quorum.research.learning.data.examples import read_manifest
    from quorum.research.learning.evaluation.scores import objection
    from quorum.research.learning.lora.settings import settings_of

    old = versions.version(registry, name)
    most = parse_takes(take)
    digest = read_manifest(data).digest
    if digest == old.card.data_sha256:
        raise ArchiveError(
            f"{data}: {name} was trained on these examples; make new ones with `quorum models train data`"
        )
    if not (out / CARD).exists():
        train_and_print(old.card.base.rpartition(" (")[0], data, out, settings_of(old.card), hardware)
    if read_card(out).data_sha256 != digest:
        raise ArchiveError(f"{out}: contains a model that was trained on other examples; choose a new folder")
    if reason := objection(evaluate_and_print([out, old.folder], data, most).tables, str(out), str(old.folder)):
        say(f"No proposal: the new model {reason}. {name} stays.")
        fail()
    new = versions.register(registry, out, old.family)
    say(
        f"Proposal: {new.name} measured better than {name}. To start its trial in shadow mode, run\n"
        f"  quorum models accept {new.name} BOOK.yaml --replaces MODEL --registry {registry}"
    )


def train_and_print(base: str, data: Path, out: Path, settings: LoraSettings, hardware: Hardware) -> None:
    """Train a LoRA adapter on the model `base`, and print the progress and where the result is."""
    from quorum.display.console import ProgressBar
    from quorum.display.formats import span
    from quorum.research.learning.lora.loop import TrainingProgress
    from quorum.research.learning.lora.memory import GIB, Layout, describe_layout
    from quorum.research.learning.lora.settings import best_of
    from quorum.research.learning.lora.train import CHECKPOINT, CURVES, train_lora
    from quorum.schemas.base import NS_PER_S

    layouts: list[Layout] = []
    with ProgressBar() as bar:
        task = bar.add_task("training", total=None, visible=False)  # a download draws bars of its own

        def on_progress(now: TrainingProgress) -> None:
            memory = f"{now.used_bytes / GIB:.1f} GiB"
            bar.update(task, description=f"training in {memory}", completed=now.step, total=now.steps, visible=True)
            if layouts and now.layout != layouts[-1]:
                say(f"the free memory has changed; continuing in {describe_layout(now.layout)}")
            layouts[:] = [now.layout]
            if check := now.check:
                losses = f"loss {check.train_loss:.3f} in training, {check.validation_loss:.3f} in validation"
                say(f"step {now.step:,} of {now.steps:,}: {losses}; {memory}, {span(now.remaining_s * NS_PER_S)} left")

        try:
            checks, card = train_lora(base, data, out, settings, hardware, on_progress, say)
        except KeyboardInterrupt:
            if (out / CHECKPOINT).exists():
                say(f"stopped; repeat the command to resume from {out / CHECKPOINT}")
            raise
    if checks:
        say(f"kept the adapter of step {best_of(checks).step:,}; curves: {out / CURVES}")
    say(out / card.file)


def quantize(
    model: Annotated[Path, typer.Argument(help="Folder from `quorum models train lora`.")],
    to: Annotated[
        Literal["F16", "Q8_0", "Q5_K_M", "Q4_K_M"],
        typer.Option(
            help="Precision of the weights. The last two choices need llama.cpp's llama-quantize on the PATH."
        ),
    ],
    out: Annotated[Path, typer.Option(help="New folder for the file and its card.")],
) -> None:
    """Quantize a trained model: write a copy with weights of another precision.

    The copy answers slightly differently, so it gets its own model card. Evaluate it before you let it vote.

    Example: quorum models train quantize runs/model --to Q4_K_M --out runs/model-q4
    """
    from quorum.research.learning.lora.serving import quantize as write

    path = out / write(model, out, to).file
    say(f"{path}: {path.stat().st_size / 1e6:,.0f} MB")


def boost(
    book: Annotated[Path, typer.Argument(metavar="BOOK.yaml", help="Book whose instruments, bars and costs to use.")],
    out: Annotated[Path, typer.Option(help="Folder for the rule, its models and its backtest.")],
    horizon: Annotated[int, typer.Option(min=1, help="Number of bars over which the return is predicted.")] = 12,
    folds: Annotated[int, typer.Option(min=1, max=100, help="Number of test periods. Each gets its own model.")] = 5,
    seed: Annotated[
        int, typer.Option(min=0, max=2**31 - 1, help="Seed for the random choice of features in each tree.")
    ] = 0,
    overrides: Overrides = None,
    archive: Archive = None,
    start: Start = None,
    end: End = None,
) -> None:
    """Train gradient-boosted trees as a rule, and test them walk-forward.

    The second half of the book's period is divided into test periods. For each of them, a model is trained only on
    earlier outcomes. One backtest then trades the periods in turn, with the book's costs and limits but without
    voters. Finally, a model for future use is trained on the book's whole period.

    To use other features, edit boost.py in the output folder and train again. See docs/strategies.md.

    Example: quorum models train boost btc.yaml --out models/boost --horizon 24
    """
    from msgspec.structs import replace

    from quorum.books.files import build_book, read_settings
    from quorum.cli.backtest.replay_summary import run_replay
    from quorum.display.console import ProgressBar
    from quorum.replay.settings import BacktestOptions
    from quorum.research.books import without_votes
    from quorum.research.feature_table import FeatureRows
    from quorum.research.learning.boost import train
    from quorum.research.learning.boost.folder import MODELS, RULE, save, untrained_rule
    from quorum.schemas.base import NS_PER_S
    from quorum.user_code.code import read_code
    from quorum.user_code.consent import claiming, gets_keys, vouch_for

    untrained = untrained_rule(out)
    span = parse_span(start, end)
    settings = read_settings(book, overrides, archive)
    plain = build_book(without_votes(settings, untrained), book)
    sources = BacktestOptions.of(plain, book, archive, span, None, out=out / "run")
    data = sources.opened(plain)
    features = FeatureRows(plain, untrained)
    examples = train.examples_of(features, data, horizon)
    with ProgressBar() as bar:
        periods = list(bar.track(train.walk_forward(examples, folds, seed), folds + 1, description="training"))
    with claiming([out / MODELS] if (out / RULE).exists() else [out / MODELS, out / RULE]):
        save(out, untrained.source, plain, examples, periods, seed)
    _print_periods(examples, periods[:-1])
    rule = read_code(out / RULE)
    trained = build_book(without_votes(settings, vouch_for(rule) if gets_keys(untrained) else rule), book)
    since_ns = int(periods[0].since) * NS_PER_S
    run_replay(trained, replace(sources, start_ns=since_ns))
    say("Each period of this backtest was traded by a model that knew only earlier outcomes.")
    say(f"To trade it, set strategy.rule to {out / RULE}, and keep bars of {plain.features.bar_s} s")


def _print_periods(examples: Examples, periods: Sequence[WalkForwardPeriod]) -> None:
    from quorum.display.formats import day
    from quorum.research.learning.boost.folder import hit_rates
    from quorum.schemas.base import NS_PER_S

    rows = []
    tests = [(day(int(each.since) * NS_PER_S), f"{each.trained:,}", [each]) for each in periods]
    for label, trained, tested in [*tests, ("all", "", periods)]:
        right, up = hit_rates(examples, tested)
        interval = f"{right.low:.1%} to {right.high:.1%}"
        rows.append((label, trained, f"{right.count:,}", f"{right.value:.1%}", interval, f"{up.value:.1%}"))
    print_table(("from", "trained on", "tested on", "right", "95 % interval", "always up"), rows)


commands = typer.Typer(help="Train a model of your own on logged runs, and evaluate it.", no_args_is_help=True)
for command in (data, lora, quantize, evaluate, boost):
    commands.command()(command)
