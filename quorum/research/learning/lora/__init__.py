"""Trains a LoRA adapter, and exports the result for serving. Most modules here need the extra `training`."""
