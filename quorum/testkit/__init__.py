"""Tools that test Quorum and its users: a test venue and the conformance kit. The product imports none."""
