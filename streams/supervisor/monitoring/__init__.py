"""What a worker reports about itself: logs, metrics and health pages."""
