"""`quorum ask`: a live book that runs for a moment each day, on the embedded log, and asks its models on request."""
