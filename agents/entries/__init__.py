"""How an approved entry is sent as child orders. See docs/orders.md."""
