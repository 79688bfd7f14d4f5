"""Projects the log into PostgreSQL tables. Nothing in Quorum reads them back."""
