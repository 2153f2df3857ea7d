"""Secure aggregation and differential privacy for a site, wire-compatible with `src/exchange/privacy`.

Read `site.py` first. X25519, HKDF, ChaCha20 and Poly1305 come from `cryptography`. The guarantees are in
docs/design/security.md.
"""
