"""Commands for live trading on Kafka."""
