site_name: Quorum
site_dir: build/site
use_directory_urls: false # so that the site also works from a folder
hooks: [deploy/site_links.py]

theme:
  name: material
  font: false # no requests to other hosts
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: blue grey}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: blue grey}

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Home: index.md
  - Tutorial: tutorial.md
  - How-to guides:
      - Backtest:
          - books.md
          - strategies.md
          - columns.md
          - porting.md
          - portfolios.md
          - timing.md
          - comparing.md
          - explaining.md
          - experiments.md
          - python.md
          - frames.md
          - machine-learning.md
      - Data:
          - data.md
          - instruments.md
          - corporate-actions.md
          - producing.md
          - feeds.md
          - lake.md
          - sql.md
          - duckdb.md
      - Models:
          - ticker.md
          - models.md
          - questions.md
          - prompts.md
          - documents.md
          - arena.md
          - training.md
      - Live:
          - paper.md
          - server.md
          - phone.md
          - months.md
          - live.md
          - compose.md
          - control.md
          - venues.md
          - first-live-day.md
          - targets.md
          - executing.md
          - ui.md
      - Operations:
          - operations.md
          - security.md
          - own-cluster.md
          - deploying.md
          - releasing.md
      - Runbook:
          - runbook/README.md
          - runbook/stopped-book.md
          - runbook/failed-rule.md
          - runbook/dead-worker.md
          - runbook/stale-data.md
          - runbook/no-kafka.md
          - runbook/lost-topic.md
          - runbook/forged-records.md
          - runbook/no-venue.md
          - runbook/broken-invariant.md
          - runbook/changed-shares.md
          - runbook/blocked-partition.md
          - runbook/loss.md
          - runbook/open-breaker.md
          - runbook/waiting-trade.md
          - runbook/model-outage.md
          - runbook/budget.md
  - Reference:
      - glossary.md
      - commands.md
      - settings.md
      - events.md
      - risk.md
      - orders.md
      - calendars.md
      - series.md
      - history.md
      - universes.md
      - indicators.md
      - voters.md
      - agents.md
      - simulated-exchange.md
      - order-books.md
      - currencies.md
      - metrics.md
      - api.md
  - Explanation:
      - architecture.md
      - audit.md
      - voting.md
      - defences.md
      - lessons.md
      - executor.md
      - faust.md
      - faults.md
      - aws-services.md
      - results.md
      - Decisions:
          - decisions/0001-dependencies.md
          - decisions/0002-exact-arithmetic.md
          - decisions/0003-order-of-a-replay.md
          - decisions/0004-the-wire-is-strict.md
          - decisions/0005-kafka-clients.md
          - decisions/0006-derived-ids.md
          - decisions/0007-skipping.md
          - decisions/0008-the-lake.md
          - decisions/0009-record-first.md
          - decisions/0010-likeness-of-texts.md
          - decisions/0011-limits-at-every-event.md
          - decisions/0012-settings-in-the-log.md
          - decisions/0013-old-prices.md
          - decisions/0014-strategies.md
          - decisions/0015-pages-read-a-projection.md
          - decisions/0016-the-executor-converges.md
          - decisions/0017-no-index-for-similar-trades.md
          - decisions/0018-a-candidate-replaces-a-voter.md
          - decisions/0020-retries-and-object-storage.md
          - decisions/0021-an-embedded-log.md
          - decisions/0022-a-what-if-starts-at-the-beginning.md
          - decisions/0023-one-of-each.md
          - decisions/0024-alerts-through-apprise.md
          - decisions/0025-strategies-outside-one-reconciling-step.md
          - decisions/0026-providers-through-a-library.md
