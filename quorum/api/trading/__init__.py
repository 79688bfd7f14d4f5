"""A book as a trading venue shows it: account, prices and orders, without any outside text."""
