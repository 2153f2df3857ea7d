"""Streams frozen base weights to temporary files, because they may not fit in memory."""

from pathlib import Path
from tempfile import TemporaryDirectory

from heliotrope.errors import HelioError, explain_os_error


class BaseFile:
    """One payload, assembled in a file."""

    def __init__(self, file: Path) -> None:
        self.payload = file
        # Unbuffered, so that other processes see every byte at once.
        self._written = file.open("xb", buffering=0)

    def put(self, piece: memoryview, offset: int) -> None:
        if self._written.closed:
            raise HelioError(
                "HELIO-3004",
                f"{self.payload} was deleted because newer base weights arrived.",
                "Join the run again.",
            )
        try:
            self._written.seek(offset)
            while len(piece) > 0:
                piece = piece[self._written.write(piece) :]
        except OSError as error:
            raise explain_os_error(error, f"store the base weights in {self.payload}") from error

    def close(self) -> None:
        self._written.close()
        self.payload.unlink(missing_ok=True)


class BaseFiles:
    """Base weight files in a private temporary folder, which `close` deletes."""

    def __init__(self) -> None:
        self._folder: TemporaryDirectory[str] | None = None
        self._newest: list[BaseFile] = []
        self._count = 0

    def make(self) -> BaseFile:
        """Create a new file. The two newest are kept, so that an interrupted transfer can resume."""
        try:
            if self._folder is None:
                self._folder = TemporaryDirectory(prefix="heliotrope-base-")
            made = BaseFile(Path(self._folder.name, f"{self._count}.safetensors"))
        except OSError as error:
            raise explain_os_error(error, "store the base weights in the temporary folder") from error
        self._count += 1
        for old in self._newest[1:]:
            old.close()
        self._newest = [made, *self._newest[:1]]
        return made

    def close(self) -> None:
        for file in self._newest:
            file.close()
        self._newest = []
        if self._folder is not None:
            self._folder.cleanup()
        self._folder = None
