"""A local venue for testing executors and bots: one matching engine, injected faults, and several wire formats."""
