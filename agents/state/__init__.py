"""What the six owners remember, and the view through which each reads the others' state."""
