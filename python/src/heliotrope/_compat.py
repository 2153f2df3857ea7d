"""Keeps the module paths and names of earlier releases importable, from the table in `_renamed.json`.

`modules` maps an old module path to the current one. A renamed package covers its submodules, and a renamed
submodule is listed under its package's current path. `names` maps a current module to its old and new names.
An old path or name refers to the same object as the new one, so `isinstance` and old pickles keep working.
"""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from importlib import import_module
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType
from typing import Any

_TABLE = json.loads(Path(__file__).with_name("_renamed.json").read_text(encoding="utf-8"))
_MODULES: Mapping[str, str] = _TABLE["modules"]
_NAMES: Mapping[str, Mapping[str, str]] = _TABLE["names"]


def install() -> None:
    """Register the import hook. It ignores every module outside this package."""
    if _Finder not in map(type, sys.meta_path):
        sys.meta_path.insert(0, _Finder())


def inserted_parameter[Class: type[Any]](name: str, kind: type) -> Callable[[Class], Class]:
    """Let a constructor also take its positional arguments as it did before a release inserted `name`.

    :param kind: the type of `name`. An argument of another type in its place belongs to the next parameter.
    """

    def decorate(cls: Class) -> Class:
        signature, init = inspect.signature(cls), cls.__init__
        index, default = list(signature.parameters).index(name), signature.parameters[name].default

        @wraps(init)
        def accept_both(self: object, *args: object, **keywords: object) -> None:
            if len(args) > index and not isinstance(args[index], kind):
                args = (*args[:index], default, *args[index:])
            init(self, *args, **keywords)

        cls.__init__ = accept_both
        # For the compatibility tests.
        cls._inserted_parameter = name
        return cls

    return decorate


def _current_path(module: str) -> str:
    parent, _, child = module.rpartition(".")
    path = f"{_current_path(parent)}.{child}" if parent else module
    return _MODULES.get(path, path)


class _Finder(MetaPathFinder):
    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not fullname.startswith("heliotrope."):
            return None
        current = _current_path(fullname)
        if current != fullname:
            return None if find_spec(current) is None else ModuleSpec(fullname, _MovedModule(current))
        spec = PathFinder.find_spec(fullname, path, target) if fullname in _NAMES else None
        if spec is not None and spec.loader is not None:
            spec.loader = _WithOldNames(spec.loader, _NAMES[fullname])
        return spec


class _MovedModule(Loader):
    """Resolves an old path to the current module, which is executed only once."""

    def __init__(self, current: str) -> None:
        self._current = current

    def exec_module(self, module: ModuleType) -> None:
        # The import system returns whatever this leaves in sys.modules.
        sys.modules[module.__name__] = import_module(self._current)


class _WithOldNames(Loader):
    """Loads a module normally, then binds its old names."""

    def __init__(self, loader: Loader, names: Mapping[str, str]) -> None:
        self._loader = loader
        self._names = names

    def __getattr__(self, name: str) -> Any:
        """Forward `get_source` and similar methods, which tracebacks and `inspect` use."""
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        for old, new in self._names.items():
            setattr(module, old, getattr(module, new))
            if new in getattr(module, "__all__", ()):
                module.__all__.append(old)
