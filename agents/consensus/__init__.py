"""Questions to the voters, their consensus, and how their predictions turn out. See docs/voting.md."""
