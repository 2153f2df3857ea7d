"""An island's connection to its coordinator. Start with `coordinator_connection.py`."""

from heliotrope.connection.coordinator_connection import CoordinatorConnection
from heliotrope.connection.incoming import Connected, Download, InboundMessage, Incoming, Lost, Received
from heliotrope.connection.route_search import Route, routes_of

__all__ = [
    "Connected",
    "CoordinatorConnection",
    "Download",
    "InboundMessage",
    "Incoming",
    "Lost",
    "Received",
    "Route",
    "routes_of",
]
