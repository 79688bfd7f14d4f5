"""A book's own risk checks and breakers: how a file defines them, and the agent that runs them."""
