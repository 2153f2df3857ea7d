"""Every call that a release accepted still binds, and gets the same defaults.

`scripts/generate/write-release-arguments.ts` took the snapshots from each release's own source.
"""

import inspect
import json
import re
from dataclasses import dataclass
from functools import reduce
from pathlib import Path

import pytest

from heliotrope.island.state import IslandState
from tests.released_arguments import breaks, callables_in, describe
from tests.test_released_names import load

TEST = Path(__file__).parents[2] / "test"
# The PyTorch engine, under both of its names. No guide has shown its functions.
INTERNAL = ("heliotrope.builtin.", "heliotrope.ours.")


def snapshot_of(commit: str) -> dict[str, str]:
    calls = json.loads((TEST / "fixtures/releases" / commit / "python-arguments.json").read_text())
    return {key: parameters for key, parameters in calls.items() if not key.startswith(INTERNAL)}


# The oldest release first.
SNAPSHOTS: dict[str, dict[str, str]] = {
    commit: snapshot_of(commit)
    for commit in re.findall(r"commit: '(\w+)'", (TEST / "compat/releases.ts").read_text())
}


def locate(key: str) -> tuple[object, str]:
    """Today's module or class for a snapshot's `module:Class.method`, and the name in it."""
    module, _, path = key.partition(":")
    *classes, name = path.split(".")
    return reduce(getattr, classes, load(module)), name


def identify(key: str) -> object:
    """The same value for the old and the new names of a callable."""
    owner, name = locate(key)
    return id(inspect.getattr_static(owner, name) if inspect.isclass(owner) else getattr(owner, name))


def test_the_snapshots_have_the_documented_functions() -> None:
    assert SNAPSHOTS["6f310474"]["heliotrope:join"].startswith("link, model, optimizer, *, name=None")


@pytest.mark.parametrize("commit", [commit for commit, snapshot in SNAPSHOTS.items() if snapshot])
def test_the_calls_of_a_release_still_work(commit: str) -> None:
    # Where two releases have different defaults, only the later one can hold.
    later = list(SNAPSHOTS.values())[list(SNAPSHOTS).index(commit) + 1 :]
    superseded = {identify(key) for snapshot in later for key in snapshot if hasattr(*locate(key))}
    found: list[str] = []
    for key, released in SNAPSHOTS[commit].items():
        owner, name = locate(key)
        if not hasattr(owner, name):
            found.append(f"{key} can no longer be called")
            continue
        inserted = getattr(getattr(owner, name), "_inserted_parameter", None)
        forms = describe(owner, name), describe(owner, name, without=inserted)
        reasons = (breaks(released, form, with_defaults=identify(key) not in superseded) for form in forms)
        found += [f"{key}: {why}" for why in min(reasons, key=len)]
    assert not found, "\n".join(["Give new parameters a default, and keep old ones as deprecated:", *found])


def test_an_island_state_takes_the_positional_arguments_of_every_release() -> None:
    first = ("joined", "run", None, None, True, True, None)
    before_0_3 = IslandState(*first, (), (), (4, 5), step_s=2.0)
    assert before_0_3 == IslandState(*first, False, (), (), (4, 5), step_s=2.0)
    assert (before_0_3.is_resuming, before_0_3.came) == (False, (4, 5))
    assert IslandState(*first, True).is_resuming


@pytest.mark.parametrize(
    ("released", "current"),
    [
        ("a", "a, b=1, *args, c=None, **options"),
        ("a, b", "a, b=1"),
        ("a, /", "b"),
        ("*, a, b=1", "*, b=1, a"),
        ("*, a", "a"),
        ("a=...", "a=..."),
    ],
)
def test_the_comparison_accepts_additions(released: str, current: str) -> None:
    assert breaks(released, current) == []


@pytest.mark.parametrize(
    ("released", "current", "expected"),
    [
        ("a, b=1", "a", ["b was removed or renamed"]),
        ("a=1", "b=1", ["a was removed or renamed"]),
        ("*, a=1", "*, b=1", ["a was removed or renamed"]),
        ("*, a=1", "**options", ["a was removed or renamed"]),
        ("a", "a, /", ["a was removed or renamed", "a is now required"]),
        ("a, b", "b, a", ["a is no longer argument 1", "b is no longer argument 2"]),
        ("a, c=1", "a, b=0, c=1", ["c is no longer argument 2"]),
        ("a, b=1", "a, *, b=1", ["b is no longer argument 2"]),
        ("a", "a, b", ["b is now required"]),
        ("a", "a, *, b", ["b is now required"]),
        ("a=1", "a", ["a is now required"]),
        ("a=1", "a=True", ["the default of a changed from 1 to True"]),
        ("*args, **options", "*args", ["**options was removed"]),
    ],
)
def test_the_comparison_reports_breaks(released: str, current: str, expected: list[str]) -> None:
    assert breaks(released, current) == expected


def test_descriptions_omit_annotations_self_and_private_methods(monkeypatch: pytest.MonkeyPatch) -> None:
    @dataclass
    class Sample:
        size: int
        where: Path = Path()

        def read(self, count: int, /, *, unit: str = "B") -> None: ...
        @staticmethod
        def make(size: int) -> None: ...
        def _hidden(self) -> None: ...

    for each in (Sample, Sample.read, Sample.make, Sample._hidden):
        each.__module__ = "heliotrope.errors"
    monkeypatch.setattr(load("heliotrope.errors"), "Sample", Sample, raising=False)
    assert dict(callables_in("heliotrope.errors", ["Sample"])) == {
        "heliotrope.errors:Sample": "size, where=...",
        "heliotrope.errors:Sample.make": "size",
        "heliotrope.errors:Sample.read": "count, /, *, unit='B'",
    }
