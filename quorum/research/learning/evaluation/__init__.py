"""Measures a trained model as it is served, beside the offline voters and two constant answers."""
