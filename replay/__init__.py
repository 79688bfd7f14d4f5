"""The replay host: runs the agents over an archive and writes the log, the metrics and the report."""
