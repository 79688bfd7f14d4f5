"""Tools that test Quorum and its users: a test venue, the conformance kit and drills. The product imports none."""
