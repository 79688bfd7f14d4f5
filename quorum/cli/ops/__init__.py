"""`quorum ops`: the commands that run a deployment."""
