"""How alerts reach people: the routes file, the wording of a message, and the channels."""
