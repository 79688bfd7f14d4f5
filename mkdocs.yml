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
      - Data:
          - data.md
          - importing.md
          - producing.md
          - feeds.md
          - lake.md
          - sql.md
          - postgres.md
      - Strategies:
          - strategies.md
          - machine-learning.md
          - own-risk.md
          - overrides.md
          - what-if.md
          - python.md
          - gymnasium.md
          - other-engines.md
      - Models:
          - models.md
          - own-voters.md
          - prompts.md
          - cassette.md
          - masking.md
          - dataset.md
          - training.md
          - rollout.md
      - Research:
          - experiments.md
          - luck.md
          - ledger.md
          - attribution.md
          - gap.md
          - memory-test.md
          - why.md
      - Trading live:
          - live.md
          - books.md
          - manual-trades.md
          - venues.md
          - first-live-day.md
          - executing.md
          - test-venue.md
          - ui.md
          - mcp.md
      - Operations:
          - operations.md
          - alerts.md
          - security.md
          - aws.md
          - kubernetes.md
          - upgrading.md
          - releasing.md
      - Runbook:
          - runbook/README.md
          - runbook/stopped-book.md
          - runbook/failed-rule.md
          - runbook/dead-worker.md
          - runbook/stale-data.md
          - runbook/no-kafka.md
          - runbook/lost-topic.md
          - runbook/no-venue.md
          - runbook/broken-invariant.md
          - runbook/loss.md
          - runbook/open-breaker.md
          - runbook/waiting-trade.md
          - runbook/model-outage.md
          - runbook/budget.md
  - Reference:
      - Books:
          - risk.md
          - breakers.md
          - sizing.md
          - exits.md
          - execution-styles.md
          - derivatives.md
          - indicators.md
          - voters.md
      - Runs:
          - log.md
          - metrics.md
          - outcomes.md
          - predictions.md
          - simulated-exchange.md
      - Interfaces:
          - events.md
          - api.md
          - venue-notes.md
  - Explanations:
      - Design:
          - architecture.md
          - audit.md
          - executor.md
          - faust.md
          - faults.md
          - simulation.md
          - threat-model.md
      - Models and learning:
          - voting.md
          - defences.md
          - meaning.md
          - memory.md
          - lessons.md
          - results.md
      - Decisions:
          - decisions/0001-dependencies.md
          - decisions/0002-exact-arithmetic.md
          - decisions/0003-order-of-a-replay.md
          - decisions/0004-the-wire-is-strict.md
          - decisions/0005-kafka-clients.md
          - decisions/0006-derived-ids.md
          - decisions/0007-folded-questions.md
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
          - decisions/0018-a-candidate-takes-a-seat.md
