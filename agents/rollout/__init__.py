"""Lets new models earn a vote step by step, and takes it away when they get worse."""
