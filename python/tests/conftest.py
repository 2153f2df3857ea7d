import gc
import multiprocessing.spawn
import os
import sys
from collections.abc import Iterator

import pytest

from tests.cpu_time import charged_to
from tests.forks import FORKED_PYTHON
from tests.hosts import HELIOTROPE

# Islands start from the bundle that the hosts use.
os.environ["HELIOTROPE_COMMAND"] = " ".join(HELIOTROPE)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """The test modules import libraries with a million lasting objects. The garbage collector skips them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_unconfigure() -> None:
    """Triton reports frozen objects as leaks."""
    gc.unfreeze()


@pytest.fixture(scope="module", autouse=True)
def cpu_time(request: pytest.FixtureRequest) -> Iterator[None]:
    with charged_to(f"python/{request.node.nodeid}"):
        yield


@pytest.fixture
def forked_children(monkeypatch: pytest.MonkeyPatch) -> None:
    """The ranks of `torch.multiprocessing` are forks."""
    monkeypatch.setattr(sys, "executable", FORKED_PYTHON)
    monkeypatch.setattr(multiprocessing.spawn, "get_executable", lambda: os.fsencode(FORKED_PYTHON))


@pytest.fixture(autouse=True)
def own_state_folder(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    """No test may write to the privacy ledger of the person who runs it, or to that of another test."""
    monkeypatch.delenv("HELIOTROPE_HOME", raising=False)
    variable = "HELIOTROPE_HOME" if sys.platform == "win32" else "XDG_STATE_HOME"
    monkeypatch.setenv(variable, str(tmp_path_factory.mktemp("state")))
