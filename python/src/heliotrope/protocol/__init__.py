"""The wire protocol between islands and the coordinator (docs/protocol.md). Start with `messages.py`."""
