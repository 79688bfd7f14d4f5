"""Explains why an order was placed and why a model voted as it did."""
