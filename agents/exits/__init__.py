"""Manages open positions: moves their stops, closes them in parts or after a time, and adds to them."""
