"""The lake: a permanent, exact copy of every topic in Parquet files, verified by a hash chain."""
