"""What each voter earned: its Shapley share of the profit, less its bill. See docs/results.md."""
