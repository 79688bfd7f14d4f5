"""What to know before quoting a run's figures, by subject. Each is a `Caveat`; `pages.results` collects them."""
