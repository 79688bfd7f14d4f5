"""Turns approvals into orders, protects positions, and follows each order to its end. See docs/orders.md."""
