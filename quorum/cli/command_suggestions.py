"""Names that are not commands but that people try, each with the advice that it gets.

They come from other trading tools, from habit, and from tasks that are an option of some command here.
"""

from __future__ import annotations

_NAMES_BY_ADVICE = {
    "use `quorum --help`, or add --help to a command": "help, commands",
    "use `quorum new docs`, which writes them into docs/": "docs",
    "use `quorum --version`": "version",
    "use `quorum --install-completion`": "completion, completions",
    # Backtest
    "use `quorum demo`": "quickstart, tutorial",
    "use `quorum new examples`": "example, examples",
    "use `quorum new BOOK.yaml`": "init, create, config, new-config, create-userdir, books new",
    "use `quorum new FILE.py --rule NAME`": "strategy new, new-strategy",
    "use `quorum replay BOOK.yaml`": "backtesting, simulate",
    "use `quorum replay BOOK.yaml` to backtest, or `quorum paper BOOK.yaml` to trade": "run, start",
    "use `quorum replay RUN --set PATH=VALUE`": "whatif, what-if",
    "use `quorum sweep BOOK.yaml --vary PATH=VALUES`": "optimize, optimise, hyperopt, tune, grid",
    "use `quorum sweep MATRIX.yaml`": "experiment, experiment run, walk-forward",
    "use `quorum compare RUN OTHER`": "compare-trades, diff",
    "use `quorum compare LIVE_RUN`": "gap",
    "use `quorum explain RUN`": "attribution, luck, analyze, analyse, stats, backtesting-analysis",
    "use `quorum explain RUN --voters`": "ledger, earnings, voters",
    "use `quorum why ID --run RUN`": "why order, why verdict",
    "use `quorum why BOOK.yaml --at TIME`": "why not, why-not",
    "use `quorum strategy list`": "strategies, rules, list-strategies",
    "use `quorum strategy check FILE`": "lookahead-analysis",
    "use `quorum strategy check FILE` for a book or a rule, or `quorum data check ARCHIVE` for data": (
        "validate, check, lint, test"
    ),
    "open report.html in the run's folder, or use `quorum serve RUN`": "report, plot, plot-profit, show",
    "open round_trips.csv or trades.csv in the run's folder, or use `quorum serve RUN`": "trades, orders, fills",
    # Data
    "use `quorum import`": "ingest, load, convert-data, data import",
    "use `quorum data download`": "backfill, download, download-data, fetch, data backfill",
    "use `quorum data check ARCHIVE`": "data show, data list, list-data",
    "use `quorum data sql`": "sql, query",
    "use `quorum data schema EVENT`": "schema, schema show, data schema show",
    "use `quorum data schema --validate FILE`": "schema check, data schema check",
    "use `quorum data schema --out DIR`": "schema export, data schema export",
    # Models
    "use `quorum models`": "model",
    "use `quorum models list`": "model list",
    "use `quorum models list NAME`": "model show, models show",
    "use `quorum models list --candidates BOOK`": "model status, models status",
    "use `quorum models record`": "record",
    "use `quorum arena`": "leaderboard, models compare",
    "use `quorum arena --cutoff MODEL=DATE`": "memory-test, models memory-test",
    "use `quorum models dataset`": "dataset, dataset export, models dataset export",
    "use `quorum models train`": "train, finetune",
    "use `quorum models train lora --from VERSION`": "model retrain, models retrain, retrain",
    **{f"use `quorum models {name}`": f"model {name}" for name in "register accept promote demote".split()},
    **{f"use `quorum models train {name}`": f"train {name}" for name in "data lora quantize evaluate boost".split()},
    # Live
    "use `quorum paper BOOK.yaml`": "trade, dry-run",
    "use `quorum status`": "books list, list, ps, positions, balance",
    "use `quorum books show BOOK --code DIR`": "books code",
    "use `quorum books apply --dry-run`": "books plan, plan",
    "use `quorum books apply`": "apply, deploy",
    "use `quorum books export`": "export",
    **{f"use `quorum control {name} BOOK`": name for name in ("pause", "resume", "kill")},
    "use `quorum control pause BOOK` to block new risk, or `quorum control kill BOOK` to close all positions": (
        "stop, halt, control stop"
    ),
    "use `quorum control pending BOOK`": "review, review list, lessons, lessons show",
    "use `quorum control approve BOOK ID`": "control confirm, review accept, lessons approve",
    "use `quorum control decline BOOK ID`": "control withdraw, review reject, lessons dismiss",
    "use `quorum control learn`": "nightly",
    "use `quorum venue check --reconcile BOOK`": "reconcile, venue reconcile",
    "use `quorum venue conformance`": "conformance, conformance executor, venue conformance executor",
    # Tools
    "use `quorum serve`": "ui, web, webserver, server, dashboard, api",
    "use `quorum ops worker ROLE`": "worker",
    "use `quorum ops acl`": "acl, acl plan, acl verify, ops acl plan, ops acl verify",
    "use `quorum ops acl --apply`": "acl apply, ops acl apply",
    "use `quorum ops acl --print`": "acl print, ops acl print",
    "use `quorum ops alerts FILE`": "alerts, alerts routes, ops alerts routes",
    "use `quorum ops alerts FILE --test`": "alerts test, ops alerts test",
    "use `quorum ops lake`": "lake",
    "use `quorum ops lake restore`": "restore",
    "use `quorum ops lake postgres`": "project, project postgres",
    "use `quorum ops lake setup --athena DATABASE`": "ops lake ddl",
    "use `quorum ops letters`": "letters, letters list, ops letters list",
    "use `quorum ops letters POSITION`": "letters show, ops letters show",
    "use `quorum ops token`": "token, token list, ops token list",
    "use `quorum ops token NAME`": "token new, ops token new",
    "use `quorum ops token --link`": "token link, ops token link, login",
    "use `quorum ops token NAME --revoke`": "token revoke, ops token revoke",
    "use `quorum ops key`": "control key",
    "use `quorum ops mcp`": "mcp",
    **{f"use `quorum ops mcp {name}`": f"mcp {name}" for name in ("venue", "analyst", "orchestrator")},
}
GUESSES = {name: advice for advice, names in _NAMES_BY_ADVICE.items() for name in names.split(", ")}
"""The words after `quorum`, to the advice."""
OPTION_GUESSES = {
    "--start": "--from",
    "--start-date": "--from",
    "--since": "--from",
    "--timerange": "--from",
    "--period": "--from",
    "--end": "--to",
    "--end-date": "--to",
    "--until": "--to",
    "--output": "--out",
    "--datadir": "--archive",
    "--data": "--archive",
    "--param": "--set",
    "--params": "--set",
}
"""Options of other tools, to ours."""
