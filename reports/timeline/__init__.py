"""The log of one book in memory: its state after any journal entry, and the reasons for what it did and did not do."""
