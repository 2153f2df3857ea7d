"""Key agreement, authenticated encryption and keystreams for secure aggregation."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.ciphers.algorithms import ChaCha20
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from heliotrope.protocol.identity import base64url, from_base64url

# Returns the given number of cryptographically secure random bytes.
Random = Callable[[int], bytes]

NONCE_BYTES: Final = 12


class MaskingKeys:
    """An X25519 key pair (RFC 7748). It serves one round, so its cache of shared secrets stays small."""

    def __init__(self, secret: bytes) -> None:
        self._secret = X25519PrivateKey.from_private_bytes(secret)
        self._agreed: dict[str, bytes] = {}
        self.public = base64url(self._secret.public_key().public_bytes_raw())

    def key_for(self, other: str, context: bytes, purpose: str) -> bytes:
        """A pairwise key for one purpose in one sum: HKDF-SHA256 (RFC 5869) with the sum's hash as salt.

        :raises ValueError: if `other` is a low-order point
        """
        if other not in self._agreed:
            public = X25519PublicKey.from_public_bytes(from_base64url(other))
            self._agreed[other] = self._secret.exchange(public)
        return HKDF(SHA256(), 32, context, purpose.encode()).derive(self._agreed[other])


def seal(key: bytes, plain: bytes, random: Random) -> bytes:
    """ChaCha20-Poly1305 (RFC 8439): nonce, ciphertext, tag."""
    nonce = random(NONCE_BYTES)
    return nonce + ChaCha20Poly1305(key).encrypt(nonce, plain, None)


def unseal(key: bytes, sealed: bytes) -> bytes | None:
    """Returns None if authentication fails: wrong key or modified message."""
    try:
        return ChaCha20Poly1305(key).decrypt(sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], None)
    except InvalidTag, ValueError:
        return None


def keystream(key: bytes, nonce: bytes = bytes(NONCE_BYTES)) -> Random:
    """A function that returns the next bytes of the ChaCha20 keystream (RFC 8439), from block 0."""
    # The library takes the block counter as the first bytes of the nonce.
    encryptor = Cipher(ChaCha20(key, bytes(4) + nonce), None).encryptor()
    return lambda size: encryptor.update(bytes(size))
