site_name: Quorum
site_dir: build/site
use_directory_urls: false # so that the site also works from a folder
hooks: [quorum/runtime/page_links.py]

theme:
  name: material
  font: false # no requests to other hosts
  features: [navigation.tabs, navigation.sections, navigation.footer, content.code.copy]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: blue grey}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: blue grey}

markdown_extensions:
  - md_in_html # folded notes
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Manual:
      - index.md
      - concepts.md
      - Tutorials:
          - tutorials/notebook.md
          - tutorials/ticker.md
          - tutorials/paper.md
          - tutorials/kafka.md
      - Backtest:
          - data.md
          - markets.md
          - books.md
          - python.md
          - strategies.md
          - indicators.md
          - risk.md
          - fills.md
          - results.md
          - ui.md
      - Language models:
          - models.md
          - league.md
          - voting.md
          - prompts.md
          - training.md
      - Trade live:
          - live.md
          - venues.md
          - integrate.md
          - kafka.md
          - monitoring.md
          - audit.md
          - security.md
          - runbook.md
      - limits.md
      - measurements.md
  - Appendix:
      - reference/commands.md
      - reference/settings.md
      - reference/feeds.md
      - reference/events.md
      - reference/alerts.md
      - Python:
          - reference/python/research.md
          - reference/python/strategies.md
          - reference/python/indicators.md
          - reference/python/integrations.md
  - For contributors:
      - architecture.md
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
