"""What islands and the coordinator say to each other: docs/reference/protocol.md. Read `messages.py`."""
