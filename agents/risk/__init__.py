"""From a wish to an approval: requests from operators, the size of an entry, and the decision on it."""
