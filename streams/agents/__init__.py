"""The four Faust agents, one in each file. Each file shows its agent's three steps: recover, process and commit.

    tweets, news ──▶ measure_sentiment ──▶ sentiment

    ticks ─────────▶ build_bars ─────────▶ bars ───────┐
    ticks, texts, verdicts, fills, commands ───────────┤
                                                       ▼
    ┌──────────▶ targets ─────────────────────────▶ sequencer ◀──▶ strategies (in `quorum live`)
    │                                                  ▼
    run_strategies (in a worker of its own) ◀────── journal
                                                       ▼
    ┌─ decide_orders ─────────────────────────────────────────────────┐
    │  ingestion ─▶ consensus ─▶ breakers ─▶ goals ─▶ risk ─▶ orders  │
    └─────────────────────────────────────────────────────────────────┘
                                                       ▼
                                 verdict-requests, signals, risk-decisions, orders

`run_strategies` runs only in a worker that has the role `strategy` without the role `sequencer`. In `quorum live`,
which has both, the sequencer asks the strategies itself, and commits a bar together with their answer.

Ingestion, consensus, circuit breakers and risk are stages inside `decide_orders`, and not four agents. A risk check
must see every fill and every tripped breaker before it approves the next order. With topics between the stages, the
result would depend on timing, and no audit could reproduce it. To scale, start more workers: they divide the books
among them.

The stages are pure functions in the package `quorum.agents`. A journal record reaches them through four files:

    decide_orders.py ─▶ workers/desk/book_runner.py ─▶ quorum/agents/running.py ─▶ quorum/agents/step.py

An agent gets all records of a fetch as one value, because Faust handles only a few thousand values a second. For each
fetch, it yields the next offset that it needs.
"""
