"""Malformed and malicious input."""

import json
import os
import random
import stat
from contextlib import suppress
from pathlib import Path

import pytest

from heliotrope.errors import HelioError
from heliotrope.protocol.frames import MAX_PARTIAL_TRANSFERS, Content, FrameAssembler, encode_frames
from heliotrope.protocol.hashes import PIECE_BYTES, SHORT_PIECE_BYTES, content_hash
from heliotrope.protocol.identity import (
    identity_from_pem,
    is_signed_by,
    load_or_create_identity,
    new_identity,
)
from heliotrope.protocol.invitation import read_link, run_invited_to
from heliotrope.protocol.manifest import Manifest, ManifestTensor, fragments_in, manifest_error
from heliotrope.protocol.messages import is_final, read_coordinator_message
from heliotrope.protocol.versions import Versions, agreed_version
from tests.protocol.vectors import vectors

BASE: Content = {"kind": "base"}


class TestMessages:
    @pytest.mark.parametrize(
        "text",
        [
            '{"kind":"alive","x":' + "[" * 100_000,
            '{"kind":"pull","fragment":0,"version":' + "9" * 5_000 + "}",
            '{"kind":"refused","code":"","what":"","remedy":"","retryAfterS":1' + "0" * 400 + "}",
            '{"kind":"refused","code":"","what":"","remedy":"","retryAfterS":NaN}',
            " " * (16 * 2**20 + 1),
        ],
        ids=["nested", "a long number", "a large number", "NaN", "long"],
    )
    def test_malformed_messages_are_rejected(self, text: str) -> None:
        with pytest.raises(HelioError, match="malformed"):
            read_coordinator_message(text)

    def test_control_characters_are_removed(self) -> None:
        what = "gone\x1b[2J\r\n\x9b31m \ud83d x \U0001f30d"
        told = read_coordinator_message(
            json.dumps({"kind": "refused", "code": "", "what": what, "remedy": ""})
        )
        assert told is not None
        assert told["kind"] == "refused"
        assert told["what"] == "gone [2J   31m � x \U0001f30d"

    def test_a_refusal_with_retry_after_is_not_final(self) -> None:
        told = read_coordinator_message(
            '{"kind":"refused","code":"HELIO-4003","what":"","remedy":"","retryAfterS":0}'
        )
        assert told is not None
        assert told["kind"] == "refused"
        assert not is_final(told)


class TestFrames:
    def test_corrupt_bytes_raise_only_helio_errors(self) -> None:
        payload = bytes(64)
        (valid,) = encode_frames(BASE, payload, content_hash(payload))
        drawn = random.Random(1)
        for _ in range(2_000):
            damaged = bytearray(valid[: drawn.randrange(len(valid) + 1)])
            if damaged:
                damaged[drawn.randrange(len(damaged))] = drawn.randrange(256)
            with suppress(HelioError):
                FrameAssembler(lambda _: 2**20).accept(bytes(damaged))

    def test_a_failed_allocation_is_reported(self) -> None:
        def full(content: Content, total_bytes: int) -> None:
            raise MemoryError

        (frame,) = encode_frames(BASE, b"1234", content_hash(b"1234"))
        with pytest.raises(HelioError, match="there is no memory for its 4 bytes"):
            FrameAssembler(lambda _: 2**43, full).accept(frame)  # type: ignore[arg-type]

    def test_partial_pieces_on_a_slow_link_can_be_resumed(self) -> None:
        payload = bytes(range(251)) * 5_000
        name = content_hash(payload)

        def part(offset: int, length: int) -> bytes:
            frame = next(encode_frames(BASE, payload, name, offset))
            return frame[: len(frame) - min(PIECE_BYTES, len(payload) - offset) + length]

        assembler = FrameAssembler(lambda _: 2**30)
        for offset in range(0, PIECE_BYTES // 2, SHORT_PIECE_BYTES):
            assert assembler.accept(part(offset, SHORT_PIECE_BYTES)) is None
        after = FrameAssembler(lambda _: 2**30, before=assembler.beginnings)
        assert after.accept(part(PIECE_BYTES // 2, PIECE_BYTES // 2)) is None
        whole = after.accept(part(PIECE_BYTES, len(payload) - PIECE_BYTES))
        assert whole is not None
        assert whole.payload == payload
        for length in (0, 1, SHORT_PIECE_BYTES + 1):
            with pytest.raises(HelioError, match="is not the last one"):
                FrameAssembler(lambda _: 2**30).accept(part(0, length))

    def test_a_corrupt_payload_is_not_resumed(self) -> None:
        payload = bytes(PIECE_BYTES + 4)
        first, last = encode_frames(BASE, payload, content_hash(payload))
        assembler = FrameAssembler(lambda _: 2**30)
        assembler.accept(first)
        assert [each.received_bytes for each in assembler.beginnings] == [PIECE_BYTES]
        with pytest.raises(HelioError, match="does not match its hash"):
            assembler.accept(last[:-1] + b"1")
        assert assembler.beginnings == ()

    def test_the_number_of_partial_transfers_is_limited(self) -> None:
        """With a flaky link and an advancing run, every partial payload is different."""
        assembler = FrameAssembler(lambda _: 2**30)
        for number in range(MAX_PARTIAL_TRANSFERS + 3):
            payload = bytes([number]) * (PIECE_BYTES + 1)
            first, _ = encode_frames(BASE, payload, content_hash(payload))
            assembler.accept(first)
            assembler = FrameAssembler(lambda _: 2**30, before=assembler.beginnings)
        assert len(assembler.beginnings) == MAX_PARTIAL_TRANSFERS
        assert assembler.beginnings[-1].hash == content_hash(payload)


class TestManifests:
    def manifest(self, *places: tuple[str, int, int]) -> Manifest:
        tensors: list[ManifestTensor] = [
            {"name": name, "shape": [2, 3], "role": "other", "fragment": fragment, "offset": offset}
            for name, fragment, offset in places
        ]
        return {"tensors": tensors}

    def test_valid(self) -> None:
        manifest = self.manifest(("a", 0, 0), ("c", 1, 0), ("b", 0, 6))
        assert manifest_error(manifest, 2) is None
        fragments = fragments_in(manifest)
        assert [fragment.elements for fragment in fragments] == [12, 6]
        assert [tensor.name for tensor in fragments[0].tensors] == ["a", "b"]

    @pytest.mark.parametrize(
        ("places", "fault"),
        [
            ([("a", 0, 0), ("a", 0, 6)], "it names a twice"),
            ([("a", 2, 0)], "it puts a into fragment 2 of 2"),
            ([("a", 0, 0), ("b", 0, 7)], "b begins at 7 of fragment 0 instead of 6"),
            ([("a", 0, 0)], "fragment 1 is empty"),
        ],
    )
    def test_invalid(self, places: list[tuple[str, int, int]], fault: str) -> None:
        assert manifest_error(self.manifest(*places), 2) == fault


class TestIdentity:
    def test_is_stored_with_owner_only_permissions(self, tmp_path: Path) -> None:
        file = tmp_path / "home" / "island.key"
        made = load_or_create_identity(file)
        assert load_or_create_identity(file).public_key == made.public_key
        assert os.listdir(file.parent) == ["island.key"]
        assert os.name == "nt" or stat.S_IMODE(file.stat().st_mode) == 0o600

    def test_a_damaged_key_file_is_not_replaced(self, tmp_path: Path) -> None:
        file = tmp_path / "island.key"
        file.write_text("-----BEGIN PRIVATE KEY-----\nMC4=\n-----END PRIVATE KEY-----\n")
        with pytest.raises(HelioError, match="is not an Ed25519 private key") as damaged:
            load_or_create_identity(file)
        assert damaged.value.code == "HELIO-3001"

    def test_an_unwritable_folder_is_reported(self, tmp_path: Path) -> None:
        (tmp_path / "home").write_text("a file")
        with pytest.raises(HelioError, match="store the island's key") as failed:
            load_or_create_identity(tmp_path / "home" / "island.key")
        assert failed.value.code == "HELIO-3004"

    def test_rejects_other_texts_and_keys(self) -> None:
        identity = new_identity()
        signature = identity.sign("hello")
        assert is_signed_by(identity.public_key, "hello", signature)
        assert identity_from_pem(identity.pem).sign("hello") == signature
        for key, text, signed in (
            (identity.public_key, "hello!", signature),
            (new_identity().public_key, "hello", signature),
            (identity.public_key, "hello", signature + "A"),
            (identity.public_key, "hello", "A" * 86),
            (identity.public_key, "\ud83d", signature),
            ("A" * 43, "hello", signature),
            ("", "hello", ""),
        ):
            assert not is_signed_by(key, text, signed)


class TestLink:
    @pytest.mark.parametrize("vector", vectors("links")["whole"][:3], ids=lambda vector: vector["text"][:40])
    def test_truncation_is_detected_at_any_position(self, vector: dict[str, str]) -> None:
        text = vector["text"]
        for length in range(text.index("/join") + 5, len(text)):
            part = text[:length]
            # A link without a fragment is valid: the island then requests admission.
            if "#" not in part[:-1]:
                continue
            with pytest.raises(HelioError, match=r"is incomplete\.") as refused:
                read_link(part)
            # Error messages must not reveal the invitation's secret.
            assert "=" not in refused.value.what

    def test_names_its_run_if_readable(self) -> None:
        assert [run_invited_to(text) for text in ("", "x", "bm9uZQ.x", "WzddLg.x", "e30.x")] == [None] * 5


def test_no_common_protocol_version() -> None:
    assert agreed_version(Versions(9, 7)) == 7
    for other, older in ((Versions(9, 8), "this side"), (Versions(6, 5), "the coordinator")):
        with pytest.raises(HelioError, match="speaks protocol") as skewed:
            agreed_version(other)
        assert skewed.value.code == "HELIO-4006"
        assert skewed.value.remedy.endswith(f"{older}.")
