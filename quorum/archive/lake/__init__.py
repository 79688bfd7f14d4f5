"""The lake: every topic in segments of Parquet files, linked by a chain of manifests, and exactly reproducible."""
