"""The paper executor: a simulated venue for each book."""
