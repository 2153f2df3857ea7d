"""Every module path and public name of each release still imports, through `heliotrope/_renamed.json`."""

import inspect
import json
import os
import pickle
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pytest

import heliotrope

RELEASES = Path(__file__).parents[2] / "test/fixtures/releases"
WITH_METHODS = ("heliotrope.hf", "heliotrope.lightning", "heliotrope.torch.island")
OPTIONAL = ("lightning", "safetensors", "torch", "transformers")
TABLE = json.loads(Path(heliotrope.__file__).with_name("_renamed.json").read_text())
RELEASED = [
    pytest.param(key.removeprefix("python: "), names, id=f"{file.parent.name}-{key.removeprefix('python: ')}")
    for file in sorted(RELEASES.glob("*/interface.json"))
    for key, names in json.loads(file.read_text()).items()
    if key.startswith("python: ")
]


def load(path: str) -> ModuleType:
    """Import a module, or skip the test if the module exists but needs a library that is not installed."""
    try:
        return import_module(path)
    except ModuleNotFoundError as error:
        if error.name not in OPTIONAL:
            raise
        pytest.skip(f"{error.name} is not installed")


def test_the_release_fixtures_list_python_modules() -> None:
    assert len(RELEASED) >= 100


@pytest.mark.parametrize(("path", "names"), RELEASED)
def test_a_released_module_has_all_its_names(path: str, names: list[str]) -> None:
    module = load(path)
    if path == "heliotrope":
        load("heliotrope.torch.island")
    # The fixture also lists command-line flags, and the methods of the classes that users call.
    classes = [each for each in vars(module).values() if getattr(each, "__module__", "") == module.__name__]
    missing = [
        name
        for name in names
        if not name.startswith("--")
        and not hasattr(module, name)
        and not (path in WITH_METHODS and any(hasattr(each, name) for each in classes))
    ]
    assert missing == []


@pytest.mark.parametrize("path", TABLE["names"])
def test_an_old_name_is_the_same_object_as_the_new_one(path: str) -> None:
    module = load(path)
    for old, new in TABLE["names"][path].items():
        assert getattr(module, old) is getattr(module, new)


@pytest.mark.parametrize(
    "statement",
    [
        "import heliotrope.ours.data.own_text; old = heliotrope.ours.data.own_text",
        "import heliotrope.ours.data.own_text as old",
        "from heliotrope.ours.data import own_text as old",
        "from heliotrope import ours; from heliotrope.builtin.data import own_text as old",
    ],
)
def test_every_import_form_gives_the_current_module_in_a_fresh_process(statement: str) -> None:
    check = (
        "from heliotrope.builtin.data import local_text as new; assert old is new; print(old.__spec__.name)"
    )
    done = subprocess.run(
        [sys.executable, "-c", f"{statement}; {check}"],
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
    )
    assert (done.stdout, done.stderr) == ("heliotrope.builtin.data.local_text\n", "")


def test_a_pickle_with_an_old_path_and_name_loads() -> None:
    from heliotrope.builtin.data.local_text import LocalText

    assert pickle.loads(b"cheliotrope.ours.data.own_text\nOwnText\n.") is LocalText


def test_a_star_import_includes_old_names() -> None:
    names: dict[str, object] = {}
    exec("from heliotrope.connection import *", names)
    assert names["Told"] is names["InboundMessage"]


def test_source_is_available_for_a_module_with_old_names() -> None:
    assert "class FragmentCursor" in inspect.getsource(import_module("heliotrope.island.state"))


def test_an_unknown_module_under_an_old_path_is_not_found() -> None:
    with pytest.raises(ModuleNotFoundError, match=r"heliotrope\.ours\.nothing"):
        import_module("heliotrope.ours.nothing")
