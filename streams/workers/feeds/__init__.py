"""Feeds, and the workers that compute bars and sentiment from raw topics."""
