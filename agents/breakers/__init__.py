"""Circuit breakers: they restrict trading after losses, faults, unusual markets or failures of the voting models."""
