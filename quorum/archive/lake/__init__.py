"""The lake: a permanent, exact copy of every Kafka topic in Parquet files, verified by a hash chain of manifests."""
