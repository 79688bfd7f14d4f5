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

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            extensions: [deploy/public_api.py]
            allow_inspection: false # the site's environment lacks Quorum's dependencies
            docstring_options: {ignore_init_summary: true, returns_multiple_items: false, returns_named_value: false}
            docstring_section_style: list
            filters: ["!^_"]
            group_by_category: false
            heading_level: 3
            line_length: 80
            members_order: source
            separate_signature: true
            show_bases: false
            show_labels: false
            show_overloads: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true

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
  - Tutorials:
      - tutorials/notebook.md
      - tutorials/ticker.md
      - tutorials/paper.md
      - tutorials/kafka.md
  - How-to guides:
      - guides/install.md
      - questions.md
      - guides/ui.md
      - Backtest:
          - guides/ticker.md
          - guides/league.md
          - guides/models.md
          - guides/questions.md
          - guides/prompts.md
          - guides/voters.md
          - guides/agents.md
          - guides/documents.md
          - guides/arena.md
          - guides/training.md
          - guides/frames.md
          - guides/python.md
          - guides/books.md
          - guides/strategies.md
          - guides/columns.md
          - guides/porting.md
          - guides/portfolios.md
          - guides/timing.md
          - guides/machine-learning.md
          - guides/experiments.md
          - guides/explaining.md
          - guides/data.md
          - guides/corporate-actions.md
          - guides/history.md
          - guides/series.md
          - guides/universes.md
      - Produce and trade live:
          - guides/paper.md
          - guides/feeds.md
          - guides/producing.md
          - guides/targets.md
          - guides/control.md
          - guides/phone.md
          - guides/live.md
          - faust.md
          - guides/own-cluster.md
          - guides/deploying.md
          - guides/operations.md
          - guides/security.md
      - Consume orders:
          - guides/executing.md
          - guides/venues.md
      - Audit:
          - guides/audit.md
          - guides/comparing.md
          - guides/lake.md
          - guides/sql.md
          - guides/releasing.md
      - Runbook:
          - runbook/README.md
          - runbook/stopped-book.md
          - runbook/failed-rule.md
          - runbook/dead-worker.md
          - runbook/stale-data.md
          - runbook/no-kafka.md
          - runbook/lost-topic.md
          - runbook/forged-records.md
          - runbook/missed-trades.md
          - runbook/no-venue.md
          - runbook/broken-invariant.md
          - runbook/changed-shares.md
          - runbook/blocked-partition.md
          - runbook/deleted-inputs.md
          - runbook/loss.md
          - runbook/open-breaker.md
          - runbook/waiting-trade.md
          - runbook/model-outage.md
          - runbook/budget.md
  - Reference:
      - reference/glossary.md
      - reference/limits.md
      - reference/commands.md
      - reference/settings.md
      - reference/events.md
      - Python:
          - reference/python/research.md
          - reference/python/strategies.md
          - reference/python/indicators.md
          - reference/python/integrations.md
      - reference/risk.md
      - reference/orders.md
      - reference/calendars.md
      - reference/indicators.md
      - reference/models.md
      - reference/feeds.md
      - reference/strategy-details.md
      - reference/importing.md
      - reference/statistics.md
      - reference/other-engines.md
      - reference/simulated-exchange.md
      - reference/currencies.md
      - reference/metrics.md
      - reference/caveats.md
      - reference/api.md
      - reference/monitoring.md
      - reference/recovery.md
      - reference/kafka.md
      - reference/lake-format.md
      - reference/threat-model.md
      - reference/venues.md
      - reference/test-venue.md
      - reference/executor.md
      - reference/paper-resources.md
  - Explanation:
      - explanation/architecture.md
      - explanation/voting.md
      - explanation/defences.md
      - explanation/lessons.md
      - explanation/executor.md
      - explanation/faults.md
      - explanation/months.md
      - explanation/aws-services.md
      - explanation/results.md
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
          - decisions/0027-one-trip-through-the-journal.md
          - decisions/0028-sweeps-screen-then-prove.md
