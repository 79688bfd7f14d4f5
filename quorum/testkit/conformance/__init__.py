"""The executor's contract as requirements, and a script of orders that tests them."""
