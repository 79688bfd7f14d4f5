"""Turns what a person has chosen on a form into command lines, and checks the book that these would write.

A draft has numbers, switches and names from lists. It cannot spell a path, an address, a variable or code.
"""

import json  # orjson would turn NaN into null, which switches a limit off
import posixpath
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from itertools import count, pairwise
from math import prod
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, cast, get_args, get_type_hints

import msgspec
from pydantic import BaseModel, Field, ValidationError, ValidatorFunctionWrapHandler, WrapValidator

from quorum.api.run_folders import named_folder
from quorum.api.work.jobs import Action, JobPlan
from quorum.api.work.workspace import CASSETTE, EXAMPLES, RUNS, Workspace
from quorum.books.combinations import settings_of
from quorum.books.copying import copied, require_data, settings_of_run
from quorum.books.files import written_settings
from quorum.books.fitting import Fitted, fitted_to_inventory
from quorum.books.overrides import assignments, doubt_about_commas, environment_values, parse_vary
from quorum.books.starter import book_yaml
from quorum.connectors.models.prices import check_own_prices
from quorum.connectors.store.opening import open_store
from quorum.connectors.voters import VOTERS
from quorum.display.choices import one_of
from quorum.files.strict_yaml import parse_yaml
from quorum.files.user_folders import books_folder
from quorum.replay.difference import changes
from quorum.replay.difference.changes import Changeable, ModelOption, SettingOption, WhatIfChange
from quorum.reports.measures.sweep_goal import Goal
from quorum.reports.pages.compare import Finished
from quorum.runs.study import Study
from quorum.runs.time_span import as_setting, parse_span
from quorum.schemas.book.book import Book
from quorum.schemas.book.breakers import BREAKERS
from quorum.schemas.book.following_bars import of_bar_length
from quorum.schemas.book.idle import in_sweep
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.parse import Scalar, with_values
from quorum.schemas.book.strategy import DEFAULT_RULE
from quorum.schemas.errors import BookError, QuorumError
from quorum.strategies.library import library
from quorum.strategies.runtime import require_trusted

if TYPE_CHECKING:
    from quorum.importers.checks.inventory import Inventory

FIRST_RULE = "rsi_reversion"
MAX_NAME = 60
MAX_SWEPT = 1_000
"""Runs of a sweep. The digest of each one's book is passed to the job in an argument, which may have 128 KiB."""
_ABOUT_DATA = {
    "prices": "Whether the prices of {} are `adjusted` for all splits and dividends, or `raw`, as they were traded.",
    "volume": "What the volumes of {} count: `units` such as shares, money (`notional`), or `ticks` of the price.",
}
Word = Annotated[str, Field(max_length=100, pattern=r"^[^\x00-\x1f]*$")]
Whole = Annotated[int, Field(ge=-(2**53), le=2**53)]


def _one_error(value: object, validate: ValidatorFunctionWrapHandler) -> object:
    """Replace a union's errors, of which the first would ask for a boolean whatever the setting is."""
    try:
        return validate(value)
    except ValidationError:
        raise ValueError("use a finite number, true, false, null or a line of up to 100 characters") from None


class WhatIfRequest(BaseModel, extra="forbid", strict=True, allow_inf_nan=False):
    """The changes with which a backtest is to be repeated. Anything left out keeps its value from the original run."""

    settings: dict[Word, Annotated[bool | Whole | float | Word | None, WrapValidator(_one_error)]] = Field(
        default={}, max_length=500, description="New values by path.", examples=[{"risk.order_pct": 5}]
    )
    models: list[Word] | None = Field(default=None, max_length=32, description="All models that vote.")
    rule: Word | None = Field(default=None, description="Name of a rule. Its parameters go into `settings`.")


class BookDraft(WhatIfRequest):
    """A new book as drafted in the web UI: an existing archive, book or run, and the changes to apply to it."""

    base: Word = Field(description="An archive or a book from /api/v1/workspace, or the id of a run.")
    name: Word = Field(default="", description="Of the new book and run. Default: a free one.")
    instruments: list[Word] = Field(
        default=[], max_length=200, description="Which of an archive's to trade. Default: all, if one book can."
    )
    start: Word = Field(default="", description="Start of a replay, UTC: 2024-01-31.")
    end: Word = Field(default="", description="End of a replay, exclusive.")
    max_usd: float | None = Field(default=None, description="Most that models may cost. Without it, none is asked.")
    vary: dict[Word, Word] = Field(
        default={},
        max_length=10,
        description="For a sweep: the values of each setting, as A,B,C or as FROM:TO:STEP or FROM to TO by STEP.",
        examples=[{"risk.order_pct": "5:50:5"}],
    )
    rank_by: Word = Field(default="", description="For a sweep: the measure by which to rank. Default: the return.")
    constraints: list[Word] = Field(
        default=[],
        max_length=10,
        description="For a sweep: comparisons of varied settings, measures and numbers that the best row must meet.",
        examples=[["max_drawdown_pct < 10"]],
    )


class Planner:
    """Turns a book drafted in the web UI into `quorum` commands, and lists its options. Methods raise QuorumError."""

    def __init__(self, draft: BookDraft, workspace: Workspace | None, run: Path | None) -> None:
        """`run` is the folder of the draft's base, if that is a run."""
        self._draft = draft
        self._workspace = workspace
        self.run = Finished.read(run) if run else None
        is_book = not run and draft.base.endswith((".yaml", ".yml"))
        self._folder = posixpath.dirname(draft.base) if is_book else ""
        """Where a new book is written. The copy of a book stays beside it, because its paths are relative."""
        self._files = workspace.rules() if workspace and not self._folder else {}
        self.instruments: list[str] = []
        """Those of the base, if that is an archive."""
        self.chosen = draft.instruments
        """Those that the book trades; empty for all."""
        self._offered: dict[str, Any] = {name: {"kind": name} for name in VOTERS}
        if self.run:
            root = workspace.root if workspace else Path.cwd()
            folder = self.run.folder
            self._base = self.run.book
            self._stem = _spelled(named_folder(folder).name) or self._base.name
            self._like = f"./{folder.relative_to(root)}" if folder.is_relative_to(root) else str(folder)
        else:
            self._like = draft.base
            self._stem = Path(draft.base).stem
            self._data = self._written()
            self._base = self._book(self._data)
            for name, model in self.workspace.models():
                if re.fullmatch(r"[\w-]+", name):  # it becomes a part of a setting's path
                    self._offered.setdefault(name, model)
        self.options = self._options()
        self.name = self._name_for("replay")

    def _name_for(self, action: Action) -> str:
        """Return the name of what an action creates. The first run of an unchanged book has that book's name."""
        draft = self._draft
        stem = f"{self._stem[: MAX_NAME - 12]}-sweep" if action == "sweep" else self._stem
        is_unchanged = not (self.run or draft.settings or draft.rule) and draft.models is None
        books = () if is_unchanged and self._like and action == "replay" else (posixpath.join(self._folder, "{}.yaml"),)
        is_taken = bool(self.run) and action == "replay"  # by the run, which may be outside `runs`
        return draft.name or free_name(stem, self._workspace, *books, RUNS + "/{}", is_taken=is_taken)

    @property
    def workspace(self) -> Workspace:
        """The server's working folder, for actions that must read or write files."""
        if self._workspace is None:
            raise BookError("this needs the scope work, and a server that was started with --workspace")
        return self._workspace

    def _book(self, data: dict[str, Any]) -> Book:
        return self.workspace.book(data, self._folder)

    def _written(self) -> dict[str, Any]:
        """Return the settings of the base: those of a book, or those that `quorum new` fits to an archive."""
        base = self._draft.base
        books = self.workspace.books()
        if one_of([*books, *self.workspace.archives()], base, "book or archive") in books:
            return self.workspace.confined(written_settings(self.workspace.root / base), self._folder)
        rules = library() | self._files
        rule = self._draft.rule or FIRST_RULE
        folder = self.workspace.root / base
        data = folder.parent.name if base.startswith(("out/", f"{EXAMPLES}/")) else self._stem
        self._like = ""
        self._stem = f"{data[:30]}-{rule.removesuffix('.py')}"
        code = rules.get(rule)
        fitted = self._fitted(folder)
        is_portfolio = code.has_portfolio if code else rule == "portfolio_vote"
        rule = rule if code or is_portfolio else DEFAULT_RULE  # any other name is checked as a change
        text = book_yaml("new", fitted, "", base, file=base, rule=rule, has_portfolio=is_portfolio)
        return dict(parse_yaml(text))

    def _fitted(self, archive: Path) -> Fitted:
        """Fit a book to the chosen instruments. By default these are all, or the first if no one book suits all."""
        inventory = _inventory(archive, _version_of(archive))
        self.instruments = list(inventory.markets)
        try:
            return fitted_to_inventory(inventory, str(archive), self.chosen)
        except BookError:
            if self.chosen or len(self.instruments) <= 1:
                raise
        self.chosen = self.instruments[:1]
        return fitted_to_inventory(inventory, str(archive), self.chosen)

    @cached_property
    def _data_options(self) -> list[SettingOption]:
        """What a book says about its instruments' data. A what-if has read its data already, and cannot change that."""
        instruments = self._base.instruments
        if self.run or len(instruments) > changes.MAX_LISTED_INSTRUMENTS:
            return []
        options = []
        for n, each in enumerate(instruments):
            for name, about in _ABOUT_DATA.items():
                choices = get_args(get_type_hints(Instrument)[name])
                path = f"instruments.{n}.{name}"
                options.append(
                    SettingOption(path, "choice", getattr(each, name), about.format(each.id), choices=choices)
                )
        return options

    def _options(self) -> Changeable:
        options = changes.changeable(self._base, self._files)
        options.settings.extend(self._data_options)
        if not self.run and len(self._data["instruments"]) != len(self._base.instruments):  # a pattern shifts them
            options.settings[:] = [each for each in options.settings if not each.setting.startswith("instruments.")]
        known = {each.name for each in options.models}
        kinds = {name: str(model.get("kind")) for name, model in self._offered.items() if name not in known}
        options.models.extend(ModelOption(name, kind, False, kind not in VOTERS) for name, kind in kinds.items())  # noqa: FBT003
        return options

    def implied(self) -> dict[str, Any]:
        """Return the settings that must change to suit the draft's models or rule, such as `consensus.agree`."""
        models = self._draft.models
        implied = dict[str, Any]()
        if models and not len(models) / 2 < self._base.consensus.agree <= len(models):
            implied["consensus.agree"] = len(models) // 2 + 1
        if models == []:
            implied["strategy.mode"] = "advisory"
        elif self._draft.rule == "none" and self._base.strategy.mode == "advisory":
            implied["strategy.mode"] = "consensus"
        return implied

    def derived(self) -> dict[str, Any]:
        """Return the settings that follow the draft's timeframe by themselves, with their new values."""
        timeframe = {path: x for path, x in self._draft.settings.items() if path == "features.bar_s"}
        if not timeframe:
            return {}
        try:
            if self.run:
                book = changes.changed_book(self._base, WhatIfChange(settings=timeframe))
            else:
                book = self._book(with_values(self._data, timeframe))
        except BookError:  # the action `replay` reports it
            return {}
        before = {each.setting: each.value for each in self.options.settings}
        return {path: value for path, (value, _) in of_bar_length(book).items() if before.get(path, value) != value}

    @property
    def has_portfolio(self) -> bool:
        """Whether the base trades weights."""
        return self._base.has_portfolio

    @property
    def period(self) -> tuple[str, str]:
        """The start and the end that the base states; empty for those of its data."""
        return self._base.replay.start, self._base.replay.end

    @cached_property
    def _changes(self) -> dict[str, Any]:
        """The draft as values by their paths in a book's file."""
        draft = self._draft
        values = dict[str, Any]()
        about_data = {each.setting for each in self._data_options}
        changes.check_allowed(self._base, [path for path in draft.settings if path not in about_data])
        if draft.rule is not None and draft.rule != self.options.rule:
            values["strategy.rule"] = one_of([each.name for each in self.options.rules], draft.rule, "rule")
            values |= {"strategy.with": {}} if self._base.strategy.settings else {}
        if draft.models is not None:
            known = [each.name for each in self.options.models]
            values["analysts.models"] = [one_of(known, name, "model") for name in draft.models]
        asked = [x for x in (*(draft.models or ()), draft.settings.get("analysts.screen")) if isinstance(x, str)]
        uses = [self._offered.get(name, {}).get("uses") for name in asked]
        used = [name for names in uses if isinstance(names, list) for name in names]
        for name in (*asked, *map(str, used)):
            if name in self._offered and name not in self._base.models:
                values[f"models.{name}"] = self._offered[name]
        values |= self.implied() | dict(sorted(draft.settings.items()))
        if switches := {path: values.pop(path) for path in draft.settings if path.startswith(changes.ALLOW)}:
            values["replay.allow"] = changes.allowed_codes(self._base.replay.allow, switches)
        if "rag" in values:
            values["rag"] = {} if values["rag"] else None
        for rule, row in BREAKERS.items():
            defaults = {f"breakers.responses.{rule}": row.response, f"breakers.resets.{rule}": row.reset}
            values |= {path: values[path] or default for path, default in defaults.items() if path in values}
        return values

    @cached_property
    def varied(self) -> dict[str, Sequence[Scalar]]:
        """The values that a sweep tries, by setting."""
        changes.check_allowed(self._base, self._draft.vary)
        varied = {}
        for path, text in self._draft.vary.items():
            if question := doubt_about_commas(text):
                raise BookError.at(path, question)
            try:
                varied[path] = values = parse_vary(_vary(path, text))[1]
            except BookError:
                values = [""]
            if not all(re.fullmatch(r"[\w.+-]+", str(each)) for each in values):
                raise BookError.at(path, "write values such as 5, 10, 20, or a range such as 5 to 50 by 5")
            if len(set(values)) < len(values):
                raise BookError.at(path, "a value is listed twice")
        return varied

    @property
    def swept(self) -> int:
        """The number of runs that a sweep makes."""
        count = prod(map(len, self.varied.values())) if self.varied else 0
        return len(self._rows) if 0 < count <= MAX_SWEPT else count

    @cached_property
    def _rows(self) -> list[dict[str, Scalar]]:
        """The combinations that a sweep runs."""
        goal = Goal.of(self._draft.rank_by or None, self._draft.constraints)
        return goal.allowed(settings_of(self.varied))

    def plan(self, action: Action, *, is_preview: bool = False) -> JobPlan:
        """Return the `quorum` commands that carry out an action, such as "replay" or "save", on the drafted book.

        A preview checks only the first and the last run of a sweep, so that a form answers at once. It must not be run.
        Raises QuorumError if the book is invalid, or its Python files are not trusted.
        """
        name = check_name(self._name_for(action))
        changed = self._changes
        if self.run and action == "replay":
            return self._what_if(changed)
        if self.run and action != "save" and (action != "sweep" or self._base.asks_outside):
            raise BookError("save the what-if as a book first")
        book = self._base
        file = self._like
        commands = []
        creates = []
        start, end = map(as_setting, parse_span(self._draft.start or None, self._draft.end or None, ("start", "end")))
        period = span_options(start, end)
        if changed or action == "save" or self.run or not self._like:
            changed = changed | {path: at for path, at in {"replay.from": start, "replay.to": end}.items() if at}
            period = []
            settings = self._new_settings(name, changed)
            file = posixpath.join(self._folder, f"{name}.yaml")
            base = self._draft.base
            book = self._book(settings)
            origin = ["--like", self._like]
            if not self._like:
                origin = ["--archive", base, "--rule", self._data["strategy"]["rule"]]
                origin += [f"--instrument={each}" for each in self.chosen]
            commands = [["new", file, *origin, *_set(changed)]]
            creates = self.workspace.book_files(name, self._folder)
        else:
            settings = self._data
        for code in book.code:
            require_trusted(code)
        if action == "save":
            return JobPlan(action, name, commands, creates, (book,))
        saved = book
        if variables := environment_values():  # the job inherits them, and they may add a model or lower a budget
            settings = with_values(settings, variables)
            book = self._book(settings)
        spends = book.asks_outside and action != "estimate" and self._draft.max_usd is not None
        if spends or action == "estimate":
            check_own_prices(book)
        command = [*self._command(action, book, file, name, period), *(self._cap(book) if spends else ())]
        creates += [f"{RUNS}/{name}"] if action in ("replay", "sweep") else []
        if overrides := [value for option, value in pairwise(command) if option == "--set"]:
            settings = with_values(settings, assignments(overrides))
            book = self._book(settings)
        rows = self._swept_books(settings, book, is_preview=is_preview) if action == "sweep" else ()
        name = book.name if action == "paper" else name
        plan = JobPlan(action, name, [*commands, command], creates, (saved, book, *rows), spends)
        return self._resuming(plan, file) if action == "sweep" else plan

    def _resuming(self, plan: JobPlan, file: str) -> JobPlan:
        """Return a sweep's plan. If it was interrupted and its book is unchanged in `file`, it only resumes."""
        workspace = self.workspace
        out = f"{RUNS}/{plan.name}"
        with suppress(QuorumError):  # the name is then free, or simply taken
            workspace.check_own(workspace.root / out)
            is_interrupted = Study.read(workspace.root / out).is_interrupted and file in workspace.books()
            if is_interrupted and self._book(written_settings(workspace.root / file)) == plan.books[0]:
                return msgspec.structs.replace(plan, commands=plan.commands[-1:], creates=[], extends=out)
        return plan

    def _swept_books(self, settings: dict[str, Any], book: Book, *, is_preview: bool) -> list[Book]:
        if not self.swept:
            raise BookError("choose a setting to vary")
        if self.swept > MAX_SWEPT:
            advice = "use fewer values, or sweep in a terminal"
            raise BookError(f"these are {self.swept:,} runs, and a page starts up to {MAX_SWEPT:,}; {advice}")
        built = [self._rows[0], self._rows[-1]] if is_preview else self._rows
        books = [self._book(in_sweep(with_values(settings, row), self.varied)) for row in built]
        if any(each.asked != book.asked for each in books):  # spending was judged by the models of `book`
            raise BookError("a sweep from a page cannot vary which models are asked; use a terminal")
        return books

    def _new_settings(self, name: str, changed: dict[str, Any]) -> dict[str, Any]:
        """Return what `quorum new` will write. The values are read back from its options, as it will read them."""
        data = copied(self._settings_of_run if self.run else self._data, name)
        return with_values(data, assignments(_set(changed)[1::2]))

    def _command(self, action: Action, book: Book, file: str, name: str, period: list[str]) -> list[str]:
        draft = self._draft
        if action == "paper":
            name = draft.name or book.name
            _check_paper(book, name, file, draft.max_usd)
            return ["paper", file, *(_set({"name": name}) if name != book.name else ()), "--port", "0"]
        options = [*period]
        if book.asks_outside:
            cassette = posixpath.join(self._folder, book.replay.cassette) if book.replay.cassette else CASSETTE
            options += ["--cassette", self.workspace.confined({CASSETTE: cassette})[CASSETTE]]
        if action == "estimate":
            if not book.asks_outside:
                raise BookError("the book asks no model that costs money")
            return ["models", "record", file, *options, "--estimate"]
        may_ask = draft.max_usd is not None
        if book.asks_outside and may_ask != (book.on_unrecorded == "ask"):
            options += _set({"on_unrecorded": "ask" if may_ask else "fallback"})
        if action == "sweep":
            options += [word for path, text in draft.vary.items() for word in ("--vary", _vary(path, text))]
            options += [f"--rank-by={draft.rank_by}"] if draft.rank_by else []
            options += [f"--constraint={text}" for text in draft.constraints]
        return [action, file, *options, "--out", f"{RUNS}/{name}"]

    def _cap(self, book: Book) -> list[str]:
        """Return the option that limits spending. It never raises the book's own limit."""
        usd = min(float(each) for each in (self._draft.max_usd, book.budget.per_run_usd) if each is not None)
        if usd < 0:
            raise BookError("max_usd must not be negative", setting="max_usd")
        return _set({"budget.per_run_usd": usd})

    def _what_if(self, changed: dict[str, Any]) -> JobPlan:
        draft = self._draft
        before = self._base.analysts.models
        rule = changed.get("strategy.rule", "")
        if draft.start or draft.end:
            raise BookError("a what-if covers the period of its run; save it as a book to choose another")
        settings = self.implied() | draft.settings
        file = self._files.get(rule)
        change = WhatIfChange(settings=settings, models=draft.models, rule=None if file else rule or None)
        after = changes.changed_book(self._base, change, file).analysts.models
        options = [*(["--rule", rule] if rule else ()), *_set(settings)]
        options += [f"--without={name}" for name in before if name not in after]
        options += [f"--with={name}" for name in after if name not in before]
        out = f"{RUNS}/{self.name}"
        return JobPlan("replay", self.name, [["replay", self._like, *options, "--out", out]], [out], (self._base,))

    @cached_property
    def _settings_of_run(self) -> dict[str, Any]:
        """The run's settings. It may be a stranger's, so it brings no address or price into the workspace."""
        run = cast("Finished", self.run)
        require_data(run.folder)
        data = settings_of_run(run.folder, self.workspace.root)
        known = [each for _, each in self.workspace.models()]
        for name, model in run.book.models.items():
            if model.is_hosted and not any(_is_same(each, model) for each in known):
                raise BookError(
                    f"models.{name} is in no book of the workspace; read it, then use `quorum new NEW.yaml --like RUN`"
                )
        return data

    def featured(self) -> list[str]:
        """Return the paths of the settings that matter most, for the form to feature.

        They cover size, exits, costs, bar length and the vote and, if the draft starts from a run, the limits that this
        run hit.
        """
        book = self._base
        models = self._draft.models
        paths = ["risk.max_exposure_pct" if book.has_portfolio else "risk.order_pct", "risk.max_position_pct"]
        paths += [] if book.has_portfolio else ["strategy.stop_atr", "strategy.take_profit_atr"]
        paths += ["venue.taker_bps", "features.bar_s"]
        paths += ["instruments.0.shortable"] if len(book.instruments) == 1 else []
        if book.analysts.models if models is None else models:
            paths += ["strategy.mode", "consensus.agree", "analysts.every_min"]
        if self.run:
            risk = self.run.summary.risk
            paths += [f"breakers.{BREAKERS[rule].setting}" for rule in risk.breakers if rule in BREAKERS]
            paths += [f"risk.{word}" for word in re.findall(r"\w+", " ".join(risk.rejected))]
        known = {each.setting for each in self.options.settings}
        return [path for path in dict.fromkeys(paths) if path in known]


def _is_same(written: dict[str, Any], model: msgspec.Struct) -> bool:
    """Compare a model with one in a file, apart from its latency, whose default depends on the book."""
    with suppress(msgspec.ValidationError):
        return msgspec.convert(written | {"latency_ms": 0}, type(model)) == msgspec.structs.replace(model, latency_ms=0)
    return False


def _wrong_field(field: str, problem: str) -> BookError:
    """Return the error about a field of the draft that is no setting of its book."""
    return BookError(f"{field}: {problem}", setting=field, problem=problem)


def _check_paper(book: Book, name: str, file: str, max_usd: float | None) -> None:
    if book.accounts:
        raise BookError(f"{file} names real accounts, which a page never trades; a saved copy has none")
    if (books_folder() / name).exists():  # its log decides what runs, and may have accounts or paid models
        raise _wrong_field("name", f"{name} has traded before; choose another. If it is down, continue it under Runs")
    if any(each.id.endswith("@file") for each in book.instruments):
        raise BookError("no venue has live prices of this data; import it as an instrument such as BTC/USDT@binance")
    if book.asks_outside and max_usd is None:
        raise _wrong_field("max_usd", "say how much the models may cost before they are no longer asked")


@lru_cache(maxsize=16)
def _inventory(archive: Path, _version: int) -> Inventory:
    from quorum.importers.checks.inventory import take_inventory  # noqa: PLC0415 - slow to import

    return take_inventory(open_store(str(archive)))


def _version_of(archive: Path) -> int:
    """Return a number that changes with every import. That adds a report to one of its folders."""
    return max(each.stat().st_mtime_ns for each in (archive, *archive.glob("*/")))


def _set(values: dict[str, Any]) -> list[str]:
    """Return the options that set these values. A text is quoted unless it is one word, so it stays a text."""
    written = {path: re.sub(r'^"([a-z_][a-z0-9_-]*)"$', r"\1", json.dumps(value)) for path, value in values.items()}
    return [word for path, value in written.items() for word in ("--set", f"{path}={value}")]


def _vary(path: str, text: str) -> str:
    """Return the value of `--vary` for a list or a range as a person writes it: `5, 10, 20` or `5 to 50 by 5`."""
    ranged = re.sub(r"\s+(to|by)\s+", ":", text.strip())
    listed = re.sub(r"[\s,]+", ",", ranged).removesuffix(",")
    return f"{path}={listed}"


def span_options(start: str, end: str) -> list[str]:
    """Return the options for a period, either end of which may be empty. Raises BookError if it is none."""
    parse_span(start or None, end or None, ("start", "end"))
    return [word for pair in (("--from", start), ("--to", end)) if pair[1] for word in pair]


def check_name(name: str) -> str:
    """Return a name that suits a book, a file and an argument. Raises BookError otherwise."""
    if len(name) > MAX_NAME or not re.fullmatch(r"[a-z0-9]+(-[a-z0-9]+)*", name):
        raise _wrong_field("name", f"use up to {MAX_NAME} lower-case letters and digits, with hyphens between words")
    return name


def free_name(wanted: str, workspace: Workspace | None, *places: str, is_taken: bool = False) -> str:
    """Return a valid book name like `wanted` that is not in use, with a number appended if necessary.

    `places` are path templates, such as `{}.yaml`, none of which may exist with that name. Without a workspace, the
    name ends in `-what-if` instead. With `is_taken`, `wanted` itself is in use elsewhere.
    """
    stem = _spelled(wanted)[: MAX_NAME - 6].strip("-") or "new"
    if workspace is None:
        return f"{stem}-what-if"[-MAX_NAME:].strip("-")

    def exists(name: str) -> bool:
        return (is_taken and name == stem) or any(workspace.is_taken(each.format(name)) for each in places)

    # `first-2` is followed by `first-3`, but the number in `sweep-row-1` or `ema-20` belongs to the name.
    original = re.sub(r"-\d\d?$", "", stem)
    counted = original if exists(original) else stem
    names = (stem if n == 1 else f"{counted}-{n}" for n in count(1))
    return next(name for name in names if not exists(name))


def _spelled(name: str) -> str:
    """Return a name in the characters of a book's name; empty if it has none of them."""
    return re.sub(r"[^a-z0-9]+", "-", name.lower()).strip("-")
