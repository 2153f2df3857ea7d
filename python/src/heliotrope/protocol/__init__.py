"""The island–coordinator wire protocol (docs/reference/protocol.md). Start with `messages.py`."""
