"""Ed25519 (RFC 8032) identities of islands and hosts, and the texts that they sign.

Keys and signatures are sent as unpadded base64url. The key file has the same format as on full islands.
"""

import binascii
import json
import os
import re
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Iterable, Mapping
from decimal import Decimal
from pathlib import Path
from typing import Final

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
)

from heliotrope import _platform
from heliotrope.errors import HelioError, explain_os_error

KEY_PATTERN: Final = "[A-Za-z0-9_-]{43}"
SIGNATURE_PATTERN: Final = "[A-Za-z0-9_-]{86}"


class Identity:
    """Holds a private key."""

    def __init__(self, key: Ed25519PrivateKey) -> None:
        self._key = key
        self.public_key = base64url(key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw))

    @property
    def pem(self) -> str:
        """The private key in PKCS #8. Keep it secret."""
        return self._key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()

    def sign(self, text: str) -> str:
        return base64url(self._key.sign(text.encode()))


def new_identity() -> Identity:
    return Identity(Ed25519PrivateKey.generate())


def identity_from_pem(pem: str) -> Identity:
    """Raises ValueError if the text is not an Ed25519 private key."""
    try:
        key = load_pem_private_key(pem.encode(), None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError("it contains no PKCS #8 private key") from error
    if not isinstance(key, Ed25519PrivateKey):
        raise ValueError("its private key is not an Ed25519 key")
    return Identity(key)


def load_or_create_identity(file: Path) -> Identity:
    """Load the key from `file`, or create it with owner-only permissions.

    Raises HELIO-3001 if the file is not an Ed25519 key, or HELIO-3002 to 3004 on a file system error.
    """
    try:
        if not file.exists():
            _make(file)
        return identity_from_pem(file.read_text("utf-8"))
    except OSError as error:
        raise explain_os_error(error, f"store the island's key in {file}") from error
    except ValueError as error:
        raise HelioError(
            "HELIO-3001",
            f"{file} is not an Ed25519 private key.",
            "Restore it from a backup. With a new key, runs will not recognize this machine.",
        ) from error


def _make(file: Path) -> None:
    """Create the key file atomically. If two processes race, both use the winner's key."""
    file.parent.mkdir(parents=True, exist_ok=True)
    temporary = file.with_name(f"{file.name}.{os.getpid()}.tmp")
    try:
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as written:
            written.write(new_identity().pem.encode())
            written.flush()
            os.fsync(written.fileno())
        _platform.publish_file(temporary, file)
    except FileExistsError:
        pass
    finally:
        _platform.delete_file(temporary)


def is_signed_by(public_key: str, text: str, signature: str) -> bool:
    """Verify a signature. Returns False for a malformed key or signature."""
    if re.fullmatch(KEY_PATTERN, public_key) is None or re.fullmatch(SIGNATURE_PATTERN, signature) is None:
        return False
    try:
        Ed25519PublicKey.from_public_bytes(from_base64url(public_key)).verify(
            from_base64url(signature), text.encode()
        )
    except InvalidSignature, ValueError:
        return False
    return True


def base64url(data: bytes) -> str:
    return urlsafe_b64encode(data).rstrip(b"=").decode()


def from_base64url(text: str) -> bytes:
    """Raises ValueError if the text is not base64url."""
    try:
        return urlsafe_b64decode(text + "=" * (-len(text) % 4))
    except binascii.Error as error:
        raise ValueError("it is not base64url") from error


def hello_text(nonce: str, run: str, island: str) -> str:
    """The text that an island signs to prove that it holds its key, bound to a nonce and a run."""
    return f"heliotrope hello\n{nonce}\n{run}\n{island}"


def update_text(run: str, contribution: Mapping[str, object], hash: str) -> str:
    """The text that an island signs with an update, bound to run, round and payload to prevent replay."""
    names = ("fragment", "version", "round", "steps", "tokens", "form", "codec")
    return f"heliotrope update\n{signed_list([run, *map(contribution.__getitem__, names), hash])}"


def signed_list(fields: Iterable[object]) -> str:
    """Canonical form for signing: JSON without spaces, with numbers formatted as in ECMAScript."""
    return canonical_json(list(fields))


def canonical_json(value: object) -> str:
    """The text that `JSON.stringify` writes for a parsed JSON value."""
    if isinstance(value, list):
        return f"[{','.join(map(canonical_json, value))}]"
    if isinstance(value, dict):
        members = (f"{canonical_json(key)}:{canonical_json(each)}" for key, each in value.items())
        return f"{{{','.join(members)}}}"
    if isinstance(value, int | float) and not isinstance(value, bool):
        return _number_text(value)
    # Lone surrogates are escaped.
    return json.dumps(value, ensure_ascii=False).encode(errors="backslashreplace").decode()


def _number_text(number: int | float) -> str:
    """ECMA-262, `Number::toString`: 1 and not 1.0, 0.000001 and not 1e-06. The digits are the same."""
    if number == int(number) and abs(number) < 1e21:
        return str(int(number))
    sign, digits, exponent = Decimal(repr(number)).as_tuple()
    text = "".join(map(str, digits))
    point = len(text) + int(exponent)
    minus = "-" if sign else ""
    if 0 < point <= 21:
        return f"{minus}{text[:point]}.{text[point:]}"
    if -6 < point <= 0:
        return f"{minus}0.{'0' * -point}{text}"
    rest = f".{text[1:]}" if len(text) > 1 else ""
    return f"{minus}{text[0]}{rest}e{point - 1:+d}"
