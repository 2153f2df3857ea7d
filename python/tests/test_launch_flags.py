"""`heliotrope-island join` accepts the flags that the launch files of 0.7.0 have."""

from heliotrope import cli


def test_patience_sets_the_reconnect_timeout() -> None:
    assert cli._parser().parse_args(["join", "--patience", "5"]).reconnect_timeout == 5
