# Which book, which voters and which stop? Six synthetic days are far too few to tell, and the verdict says so.
# Run it: quorum sweep examples/matrix.yaml (docs/results.md)

books: [btc.yaml, pair.yaml]                    # relative to this file
models:                                         # panels of voters, each as the settings that it changes
  all: {}
  trend: {analysts.models: [trend], consensus.agree: 1}
parameters:                                     # a list, or "FROM:TO:STEP"
  strategy.stop_atr: [5, 10]
periods:                                        # without them, each book's own
  - {from: "2024-01-01", to: "2024-01-07"}
seeds: 2                                        # draws of slippage, latency and stop fills; the first is the book's own
samples: 1                                      # how often language models are asked each question
rank_by: total_return_pct                       # the default; sharpe needs five days or more to train on
# constraint: [max_drawdown_pct < 10]           # comparisons of parameters, measures and numbers

validation: {method: walk_forward, train_days: 2, test_days: 2}
# validation: {method: cross_validation, groups: 6, test_groups: 2, purge_days: 0, embargo_days: 1}

# search:                                       # needs the extra `research`
#   trials: 24
#   parameters:
#     features.ema_fast: {low: 10, high: 120}

# budget_usd: 5                                 # for all calls to hosted models, over all resumes
