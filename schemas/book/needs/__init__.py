"""What each setting needs in order to act, as tables. `schemas.book.idle` enforces them."""
