"""Validates untrusted JSON against a type annotation, once, at the boundary.

Each message is declared once as a `TypedDict`, which both mypy and `checker` read. Undeclared fields are
dropped, because a newer peer may send more.
"""

import math
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NotRequired,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

Check = Callable[[object], object]
"""Returns the normalized value, or raises `Malformed`."""

MAX_INTEGER = 2**53 - 1
"""The largest integer that JavaScript and Python represent identically."""


_CONTROLS = re.compile("[\x00-\x1f\x7f-\x9f]")


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds on a number's value, or on the length of a string or list."""

    least: float = -math.inf
    most: float = math.inf
    pattern: str = ""


class Malformed(Exception):  # noqa: N818 - internal; callers convert it to a HelioError
    """A validation error and its path in the value."""

    def __init__(self, problem: str, path: tuple[str, ...] = ()) -> None:
        super().__init__(f"{'.'.join(path) or 'top level'}: {problem}")
        self.problem = problem
        self.path = path

    def inside(self, name: str) -> Malformed:
        return type(self)(self.problem, (name, *self.path))


class UnknownKind(Malformed):
    """A `kind` that this version does not know."""


@cache
def checker(kind: Any) -> Check:
    """Build the validator for a `TypedDict`, a union tagged by `kind`, or a list, string or number."""
    if kind is object:
        return lambda value: value
    if is_typeddict(kind):
        return _record(kind)
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Annotated:
        return _plain(arguments[0], arguments[1])
    if origin is Literal:
        return _one_of(arguments)
    if origin in (Union, UnionType):
        return _union(arguments)
    return _plain(kind, Limits())


def _plain(kind: Any, limits: Limits) -> Check:
    if kind is int:
        return lambda value: _integer(value, limits)
    if kind is float:
        return lambda value: _number(value, limits)
    if kind is bool:
        return _boolean
    if kind is str:
        pattern = re.compile(limits.pattern) if limits.pattern else None
        return lambda value: _text(value, limits, pattern)
    if get_origin(kind) is list:
        check = checker(get_args(kind)[0])
        return lambda value: _items(value, limits, check)
    if get_origin(kind) is dict:
        return _object
    raise TypeError(f"there is no validator for {kind}")


def _integer(value: object, limits: Limits) -> int:
    # Some JSON encoders write 5 as 5.0.
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if not isinstance(value, int) or isinstance(value, bool) or abs(value) > MAX_INTEGER:
        raise Malformed("expected an integer")
    return _bounded(value, limits)


def _number(value: object, limits: Limits) -> float:
    if not isinstance(value, int | float) or isinstance(value, bool):
        raise Malformed("expected a number")
    try:
        number = float(value)
    except OverflowError:
        number = math.inf
    if not math.isfinite(number):
        raise Malformed("it is not finite")
    return _bounded(number, limits)


def _bounded[N: (int, float)](value: N, limits: Limits) -> N:
    if not limits.least <= value <= limits.most:
        raise Malformed(f"{value} is not between {limits.least} and {limits.most}")
    return value


def _boolean(value: object) -> bool:
    if not isinstance(value, bool):
        raise Malformed("expected a boolean")
    return value


def _text(value: object, limits: Limits, pattern: re.Pattern[str] | None) -> str:
    if not isinstance(value, str):
        raise Malformed("expected a string")
    if not limits.least <= len(value) <= limits.most:
        raise Malformed(f"it has {len(value)} characters")
    if pattern is not None and pattern.fullmatch(value) is None:
        raise Malformed("it does not match the expected pattern")
    return displayable(value)


def displayable(text: str) -> str:
    """Make a string safe to print: replace control characters and lone surrogates."""
    whole = text if text.isascii() else text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    return _CONTROLS.sub(" ", whole)


def _items(value: object, limits: Limits, check: Check) -> list[object]:
    if not isinstance(value, list):
        raise Malformed("expected a list")
    if not limits.least <= len(value) <= limits.most:
        raise Malformed(f"it has {len(value)} items")
    kept = []
    for index, item in enumerate(value):
        try:
            kept.append(check(item))
        except Malformed as fault:
            raise fault.inside(str(index)) from None
    return kept


def _object(value: object) -> dict[str, object]:
    if not isinstance(value, dict):
        raise Malformed("expected an object")
    return value


def _one_of(values: tuple[object, ...]) -> Check:
    def check(value: object) -> object:
        if not isinstance(value, str) or value not in values:
            raise Malformed(f"expected one of {', '.join(map(str, values))}")
        return value

    return check


def _record(kind: Any) -> Check:
    fields = [
        (
            name,
            checker(get_args(hint)[0] if get_origin(hint) is NotRequired else hint),
            get_origin(hint) is NotRequired,
        )
        for name, hint in get_type_hints(kind, include_extras=True).items()
    ]

    def check(value: object) -> dict[str, object]:
        given = _object(value)
        kept = {}
        for name, check_field, is_optional in fields:
            if name not in given:
                if is_optional:
                    continue
                raise Malformed("it is missing", (name,))
            try:
                kept[name] = check_field(given[name])
            except Malformed as fault:
                raise fault.inside(name) from None
        return kept

    return check


def _union(kinds: tuple[Any, ...]) -> Check:
    """Validator for an optional value or a tagged union."""
    some = [kind for kind in kinds if kind is not NoneType]
    check = checker(some[0]) if len(some) == 1 else _by_kind(some)
    return check if len(some) == len(kinds) else lambda value: None if value is None else check(value)


def _by_kind(records: list[Any]) -> Check:
    checks = {get_args(get_type_hints(record)["kind"])[0]: checker(record) for record in records}

    def check(value: object) -> object:
        kind = _object(value).get("kind")
        if not isinstance(kind, str):
            raise Malformed("expected a string", ("kind",))
        if kind not in checks:
            raise UnknownKind("this version does not know it", ("kind",))
        return checks[kind](value)

    return check
