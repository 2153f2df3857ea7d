"""Checks the implementation against the test vectors of `docs/reference/protocol.md`."""

import base64
import gzip
import json
from pathlib import Path
from typing import Any

import pytest

from heliotrope.errors import HelioError
from heliotrope.protocol.delivery import PieceArray, open_piece, read_index
from heliotrope.protocol.frames import FrameAssembler, PartialTransfer, Transfer, encode_frames
from heliotrope.protocol.hashes import PIECE_BYTES, content_hash
from heliotrope.protocol.identity import (
    hello_text,
    identity_from_pem,
    is_signed_by,
    signed_list,
    update_text,
)
from heliotrope.protocol.invitation import read_link, run_invited_to
from heliotrope.protocol.manifest import fragments_in, manifest_error
from heliotrope.protocol.messages import read_coordinator_message, read_island_message
from heliotrope.protocol.receipts import is_genuine, receipt_text
from heliotrope.protocol.slices import slices_hash
from tests.protocol.vectors import session, vectors

SESSIONS = ["session", "session-resumed", "session-away", "session-refused"]


def pattern(length: int) -> bytes:
    return bytes(7 * i % 256 for i in range(256)) * (length // 256) + bytes(
        7 * i % 256 for i in range(length % 256)
    )


def assembler(before: tuple[PartialTransfer, ...] = ()) -> FrameAssembler:
    return FrameAssembler(lambda _: 2**43, before=before)


def test_hashes() -> None:
    for payload in vectors("hashes")["payloads"]:
        assert content_hash(pattern(payload["bytes"])) == payload["hash"]


class TestSignatures:
    said = vectors("signatures")

    def test_match_the_key_of_the_vectors(self) -> None:
        identity = identity_from_pem(pem_of(self.said["secretKey"]))
        assert identity.public_key == self.said["key"]
        for each in ("hello", "update", "receipt"):
            assert identity.sign(self.said[each]["text"]) == self.said[each]["signature"]
            assert is_signed_by(self.said["key"], self.said[each]["text"], self.said[each]["signature"])

    def test_signed_texts_match(self) -> None:
        _, nonce, run, island = self.said["hello"]["text"].split("\n")
        assert hello_text(nonce, run, island) == self.said["hello"]["text"]
        update = self.said["update"]
        assert update_text(run, update["update"], update["hash"]) == update["text"]
        assert slices_hash(self.said["slices"]["hashes"]) == self.said["slices"]["hash"]
        receipt = self.said["receipt"]
        assert receipt_text(receipt["receipt"]) == receipt["text"]
        assert is_genuine(receipt["receipt"], receipt["signature"], self.said["key"])

    def test_numbers_are_formatted_as_in_ecmascript(self) -> None:
        for number in self.said["numbers"]["written"]:
            assert signed_list([number["number"]]) == f"[{number['text']}]"
        assert signed_list([1.0, 0, "ä\n", 1e21, 123456.5]) == '[1,0,"ä\\n",1e+21,123456.5]'

    def test_an_invitation_names_its_run(self) -> None:
        invitation = self.said["invitation"]
        assert run_invited_to(invitation["text"]) == invitation["invitation"]["run"]


class TestLinks:
    said = vectors("links")

    @pytest.mark.parametrize("vector", said["whole"], ids=lambda vector: vector["text"][:40])
    def test_valid(self, vector: Any) -> None:
        link = read_link(vector["text"])
        assert {
            "addresses": list(link.addresses),
            "run": link.run,
            "secure": link.is_secure,
            "fingerprint": link.fingerprint,
            "invitation": link.invitation,
        } == vector["link"]

    @pytest.mark.parametrize("text", said["refused"], ids=lambda text: text[-40:])
    def test_invalid(self, text: str) -> None:
        with pytest.raises(HelioError, match=r"is not an invitation link|is incomplete") as refused:
            read_link(text)
        assert refused.value.code == "HELIO-1006"


@pytest.mark.parametrize(
    ("side", "read"), [("coordinator", read_coordinator_message), ("island", read_island_message)]
)
def test_messages(side: str, read: Any) -> None:
    said = vectors("messages")[side]
    for vector in said["taken"]:
        assert read(vector["text"]) == vector["message"], vector["text"]
    for text in said["refused"]:
        with pytest.raises(HelioError, match="A control message is malformed: "):
            read(text)


class TestFrames:
    said = vectors("frames")

    def test_encode_and_decode_like_the_vectors(self) -> None:
        for vector in self.said["whole"]:
            payload = bytes.fromhex(vector["payload"])
            frames = list(encode_frames(vector["content"], payload, content_hash(payload)))
            assert [frame.hex() for frame in frames] == vector["frames"]
            transfer = assembler().accept(frames[0])
            assert transfer is not None
            assert transfer.content == vector["content"]
            assert isinstance(transfer.payload, memoryview)
            assert transfer.payload.tobytes() == payload

    @pytest.mark.parametrize("name", ["heads", "from"])
    def test_long_payload(self, name: str) -> None:
        payload = pattern(self.said["heads"]["bytes"])
        begin = self.said[name].get("at", 0)
        frames = list(encode_frames({"kind": "base"}, payload, content_hash(payload), begin))
        pieces = [payload[at : at + PIECE_BYTES] for at in range(begin, len(payload), PIECE_BYTES)]
        heads = [bytes.fromhex(head) for head in self.said[name]["heads"]]
        assert frames == [head + piece for head, piece in zip(heads, pieces, strict=True)]

    @pytest.mark.parametrize("vector", said["refused"], ids=lambda vector: vector["what"])
    def test_invalid(self, vector: Any) -> None:
        with pytest.raises(HelioError, match="A frame is damaged: ") as refused:
            assembler().accept(bytes.fromhex(vector["frame"]))
        assert refused.value.code == "HELIO-4004"


class TestData:
    said = vectors("data")

    def numbers(self, part: str, array: PieceArray) -> list[float]:
        packed = [bytes.fromhex(self.said[part]["pieces"][name]) for name in array["pieces"]]
        pieces = [open_piece(array, number, piece) for number, piece in enumerate(packed)]
        return [number for piece in pieces if piece is not None for number in piece.tolist()]

    def test_text(self) -> None:
        index = read_index(dumped(self.said["text"]["index"]))
        assert index["kind"] == "text"
        assert index["documents"] is not None
        assert self.numbers("text", index["documents"]) == self.said["text"]["documents"]
        masked = 2**15
        tokens = [
            {"id": int(token) % masked, "counts": token < masked}
            for token in self.numbers("text", index["tokens"])
        ]
        assert tokens == self.said["text"]["tokens"]

    def test_examples(self) -> None:
        index = read_index(dumped(self.said["examples"]["index"]))
        assert index["kind"] == "examples"
        numbers = self.numbers("examples", index["rows"])
        rows = [
            {"features": numbers[at : at + 2], "class": numbers[at + 2]} for at in range(0, len(numbers), 3)
        ]
        assert rows == self.said["examples"]["rows"]

    def test_invalid_indexes(self) -> None:
        good = self.said["text"]["index"]
        tokens = good["tokens"]
        for change in (
            {"kind": "sound"},
            {"tokens": {**tokens, "length": 2 * tokens["pieceLength"]}},
            {"tokens": {**tokens, "type": "f64"}},
        ):
            with pytest.raises(HelioError, match="data index is invalid"):
                read_index(dumped({**good, **change}))

    def test_decompression_stops_at_the_declared_size(self) -> None:
        array = self.said["text"]["index"]["tokens"]
        assert open_piece(array, 0, gzip.compress(bytes(2**27), 1)) is None
        assert open_piece(array, 0, b"no gzip") is None


class TestSessions:
    """Every recorded session must parse in both directions."""

    @pytest.mark.parametrize("name", SESSIONS)
    def test_parse_and_have_valid_signatures(self, name: str) -> None:
        key, host_key, run, challenge = "", "", "", ("", "")
        for kind, said in read(name):
            if isinstance(said, Transfer):
                if said.content["kind"] == "contribution":
                    assert is_signed_by(
                        key, update_text(run, said.content, said.hash), said.content["signature"]
                    )
            elif kind == "challenge":
                challenge = said["nonce"], said["run"]
            elif kind == "hello":
                key = said["key"]
                assert is_signed_by(key, hello_text(*challenge, said["island"]), said["signature"])
            elif kind == "welcome":
                host_key, run = said["hostKey"], said["run"]
                assert manifest_error(said["manifest"], 1) is None
                assert fragments_in(said["manifest"])[0].elements > 0
            elif kind == "receipt":
                assert is_genuine(said["receipt"], said["signature"], host_key)

    def test_a_transfer_resumes_on_a_second_connection(self) -> None:
        kinds = [kind for kind, _ in read("session-resumed")]
        assert kinds.count("contribution") == kinds.count("global") == kinds.count("merged") == 1


def read(name: str) -> list[tuple[str, Any]]:
    """Messages and complete transfers, with their kinds."""
    assemblers = {"island": assembler(), "coordinator": assembler()}
    items: list[tuple[str, Any]] = []
    for line in session(name):
        if line is None:
            assemblers = {side: assembler(each.beginnings) for side, each in assemblers.items()}
        elif isinstance(line.data, bytes):
            transfer = assemblers[line.side].accept(line.data)
            if transfer is not None:
                items.append((transfer.content["kind"], transfer))
        else:
            message = (read_island_message if line.side == "island" else read_coordinator_message)(line.data)
            # Energy messages are ignored.
            if message is not None:
                items.append((message["kind"], message))
    return items


def dumped(value: object) -> str:
    return json.dumps(value)


def pem_of(secret_key: str) -> str:
    """PKCS #8 of RFC 8410, section 7."""
    body = base64.b64encode(bytes.fromhex("302e020100300506032b657004220420" + secret_key)).decode()
    return f"-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n"


def test_the_documented_frame() -> None:
    documented = (Path(__file__).parents[3] / "docs/reference/protocol.md").read_text()
    frame = bytes.fromhex(documented.split("```hex\n")[1].split("```")[0].replace("\n", ""))
    transfer = assembler().accept(frame)
    assert transfer is not None
    assert transfer.content["kind"] == "contribution"
