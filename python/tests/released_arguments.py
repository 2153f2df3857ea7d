"""Describes the parameters of public callables, and compares a release's with today's.

A description is a parameter list without annotations, such as `link, *, name=None`. A default that is no
literal is written as `...`. As a script, this file describes the `heliotrope` on PYTHONPATH for
`scripts/generate/write-release-arguments.ts`: it reads names by module as JSON, and prints descriptions.
"""

import ast
import inspect
import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib import import_module
from inspect import Parameter
from typing import Any

POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
NAMED = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


class _Source(str):
    """A default that `inspect` prints without quotes."""

    def __repr__(self) -> str:
        return str(self)


def _default_of(parameter: Parameter) -> object:
    if parameter.default is Parameter.empty:
        return Parameter.empty
    try:
        value = ast.literal_eval(repr(parameter.default))
    except SyntaxError, ValueError:
        return _Source("...")
    # The order in which a set is printed changes from process to process.
    return _Source("..." if isinstance(value, set) else repr(value))


def describe(owner: object, name: str, without: str | None = None) -> str:
    """The parameters that a caller of `owner.name` passes, which for a method exclude `self`."""
    target = getattr(owner, name)
    parameters = [each for each in inspect.signature(target).parameters.values() if each.name != without]
    if inspect.isclass(owner) and inspect.isfunction(inspect.getattr_static(owner, name)):
        parameters = parameters[1:]
    plain = [each.replace(annotation=Parameter.empty, default=_default_of(each)) for each in parameters]
    return str(inspect.Signature(plain))[1:-1]


def _is_ours(value: object) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] == "heliotrope"


def callables_in(module: str, names: Sequence[str]) -> Iterator[tuple[str, str]]:
    """The functions and classes among `names`, and the classes' public methods, as `module:Class.method`."""
    loaded = import_module(module)
    # An old path of a renamed module repeats that module.
    if loaded.__name__ != module:
        return
    for name in names:
        value = getattr(loaded, name, None)
        if not _is_ours(value) or not (inspect.isclass(value) or inspect.isroutine(value)):
            continue
        if _has_own_call(value):
            yield f"{module}:{name}", describe(loaded, name)
        for method, member in inspect.getmembers(value, inspect.isroutine) if inspect.isclass(value) else []:
            if _is_ours(member) and callable(member) and (method == "__call__" or not method.startswith("_")):
                yield f"{module}:{name}.{method}", describe(value, method)


def _has_own_call(value: Any) -> bool:
    """False for protocols, typed dictionaries and classes that keep a built-in constructor."""
    try:
        inspect.signature(value)
    except ValueError:
        return False
    return not getattr(value, "_is_protocol", False)


def _parse(description: str) -> list[Parameter]:
    return list(inspect.signature(eval(f"lambda {description}: None", {})).parameters.values())


def breaks(released: str, current: str, *, with_defaults: bool = True) -> list[str]:
    """Why a call that `released` accepts fails with `current`, or gets another default."""
    old, new = _parse(released), _parse(current)
    positional = [each for each in new if each.kind in POSITIONAL]
    named = {each.name: each for each in new if each.kind in NAMED}
    found: list[str] = []
    always_given: set[str] = set()
    for index, before in enumerate(old):
        if before.kind in VARIADIC:
            if before.kind not in [each.kind for each in new]:
                found.append(f"{before} was removed")
            continue
        at_index = positional[index] if index < len(positional) else None
        now = named.get(before.name) if before.kind in NAMED else at_index
        if now is None:
            found.append(f"{before.name} was removed or renamed")
            continue
        if before.kind in POSITIONAL and now is not at_index:
            found.append(f"{before.name} is no longer argument {index + 1}")
        if before.default is Parameter.empty:
            always_given.add(now.name)
        elif (
            with_defaults and now.default is not Parameter.empty and repr(now.default) != repr(before.default)
        ):
            found.append(f"the default of {before.name} changed from {before.default!r} to {now.default!r}")
    required = [each.name for each in new if each.kind not in VARIADIC and each.default is Parameter.empty]
    return found + [f"{name} is now required" for name in required if name not in always_given]


if __name__ == "__main__":
    public: Mapping[str, Sequence[str]] = json.load(sys.stdin)
    json.dump({key: text for each in public.items() for key, text in callables_in(*each)}, sys.stdout)
