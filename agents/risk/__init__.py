"""Pre-trade risk: decides how much of each wanted entry may be placed. Exits are never checked."""
