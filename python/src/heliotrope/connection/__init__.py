"""An island's connection to its coordinator. Start with `coordinator_connection.py`."""

from heliotrope.connection.coordinator_connection import CoordinatorConnection
from heliotrope.connection.incoming import Connected, Incoming, Lost, Received, Told
from heliotrope.connection.route_search import Route, routes_of

__all__ = ["Connected", "CoordinatorConnection", "Incoming", "Lost", "Received", "Route", "Told", "routes_of"]
