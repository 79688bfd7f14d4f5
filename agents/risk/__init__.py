"""From a proposal to an approval: constraints, breakers, the size of an entry, and the checks on it."""
