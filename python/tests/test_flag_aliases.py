"""`heliotrope-island join` accepts the earlier names of its flags."""

import pytest

from heliotrope import cli

ALIASES = [
    (["--patience", "5"], ["--reconnect-timeout", "5"]),
    (["--parent"], ["--exit-on-stdin-close"]),
]


def parsed(*words: str) -> dict[str, object]:
    return vars(cli._parser().parse_args(["join", *words]))


def test_defaults() -> None:
    assert (parsed()["reconnect_timeout"], parsed()["exit_on_stdin_close"]) == (3600, False)


@pytest.mark.parametrize(("old", "standard"), ALIASES)
def test_alias(old: list[str], standard: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert parsed(*old) == parsed(*standard) != parsed()
    with pytest.raises(SystemExit):
        parsed(*old, *standard)
    assert f"not allowed with argument {old[0]}" in capsys.readouterr().err
    with pytest.raises(SystemExit):
        parsed("--help")
    shown = capsys.readouterr().out
    assert standard[0] in shown
    assert old[0] not in shown
