"""The benchmark of live trading on Kafka: `make bench-live`."""
