"""From rules, votes and manual requests to targets, and from the gap between target and position to proposals."""
