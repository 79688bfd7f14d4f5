"""How an entry reaches the market: at which venue, and in which orders. See docs/execution-styles.md."""
