"""Tells a file why its wrapper closes it.

A wrapper calls close in the same way after a complete write, after an exception in its ``with``
block, and when it is garbage-collected. The wrappers in this module report an exception. For
fsspec's OpenFile, and for the finalizers of other libraries, only the call stack shows the reason.
"""

import inspect
import io
from collections.abc import Iterator
from types import FrameType
from typing import Any

from fsspec import AbstractFileSystem
from fsspec.compression import compr
from fsspec.core import OpenFile, OpenFiles
from fsspec.implementations.cached import LocalTempFile
from fsspec.transaction import Transaction

from forebay import _unclosed


def is_failure(error: BaseException | None) -> bool:
    """Reports whether the exception that ends a ``with`` block means that its work is incomplete."""
    if isinstance(error, SystemExit):
        return error.code not in (None, 0)
    return error is not None and not isinstance(error, GeneratorExit)


def callers() -> Iterator[FrameType]:
    """Yields the frames of this thread, from the innermost."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        yield frame


def open_file_error(file: object) -> BaseException | None:
    """Returns the exception with which the OpenFile that owns file is exiting, if it is."""
    for frame in callers():
        if frame.f_code is OpenFile.__exit__.__code__ and any(one is file for one in frame.f_locals["self"].fobjects):
            return next((arg for arg in frame.f_locals.get("args", ()) if isinstance(arg, BaseException)), None)
    return None


def failed_cache_files() -> list[Any]:
    """Returns the local files of simplecache:: whose ``with`` block is exiting after a failure."""
    files = []
    for frame in callers():
        if frame.f_code is LocalTempFile.__exit__.__code__:
            owned, details = [frame.f_locals["self"]], list(frame.f_locals.values())
        elif frame.f_code is OpenFile.__exit__.__code__:
            owned, details = frame.f_locals["self"].fobjects, frame.f_locals.get("args", ())
        elif frame.f_code is OpenFiles.__exit__.__code__:
            owned, details = getattr(frame.f_locals["self"], "files", []), frame.f_locals.get("args", ())
        else:
            continue
        if any(isinstance(detail, BaseException) and is_failure(detail) for detail in details):
            files += [file for file in owned if isinstance(file, LocalTempFile)]
    return files


def running_finalizers() -> int:
    """Counts this thread's finalizers. One that was running when a file was opened may close it."""
    return sum(map(_is_finalizer, callers()))


def _is_finalizer(frame: FrameType) -> bool:
    if frame.f_code.co_name == "__del__":  # With a zip:// URL, fsspec finishes the archive only there.
        return not isinstance(frame.f_locals.get("self"), AbstractFileSystem)
    # The finalizer of io.IOBase has no frame. It sets this attribute and calls close.
    return frame.f_code.co_name == "close" and getattr(frame.f_locals.get("self"), "_finalizing", False) is True


class CompressedFile(io.BufferedIOBase):
    """Closes a file after its compressor. Most compressors leave that to the garbage collector."""

    mode = "wb"

    def __init__(self, compressor: Any, file: Any) -> None:
        self._compressor, self._file = compressor, file
        self._dealloc_warn = file._dealloc_warn
        self._end_block = file._end_block
        _unclosed.keep(self, compressor)

    def __del__(self) -> None:
        _unclosed.after_wrappers(self._end_unclosed)

    def _end_unclosed(self) -> None:
        if not self.closed:
            self._dealloc_warn(self)
            self.close()

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._end_block(error)
        self.close()

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._compressor, name)

    def flush(self, *args: Any, **kwargs: Any) -> None:
        """Passes on a codec's flush mode. A plain flush is useless, because only close publishes."""
        if args or kwargs:
            self._compressor.flush(*args, **kwargs)

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self._compressor.write(data)
        return memoryview(data).nbytes

    def tell(self) -> int:
        return int(self._compressor.tell())

    def close(self) -> None:
        if self.closed:
            return
        super().close()
        _unclosed.release(self)
        if self._file.closed:
            return

        try:
            self._compressor.close()
        except BaseException:
            self._file._abandon()  # Its finalizer would publish half an archive.
            raise
        self._file.close()


class _ClosingCodec:
    """Wraps a codec of fsspec. It differs only when an OpenFile compresses a write to Forebay."""

    def __init__(self, codec: Any) -> None:
        self._codec = codec

    def __call__(self, file: Any, *args: Any, **kwargs: Any) -> Any:
        compressor = self._codec(file, *args, **kwargs)
        return CompressedFile(compressor, file) if getattr(file, "_closes_with_compressor", False) else compressor


def close_with_compressor(file: Any) -> None:
    """Makes the compressor close file, if an OpenFile is opening it. OpenFile.open returns only the compressor."""
    owner = next((frame.f_locals["self"] for frame in callers() if frame.f_code is OpenFile.__enter__.__code__), None)
    if owner is None or owner.compression is None:
        return

    file._closes_with_compressor = True
    if not isinstance(compr[owner.compression], _ClosingCodec):
        compr[owner.compression] = _ClosingCodec(compr[owner.compression])


class TextFile(io.TextIOWrapper):
    """A file that is written in text mode."""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.buffer._end_block(error)  # type: ignore[attr-defined]
        self.close()


class WholeTransaction(Transaction):
    """Publishes no file unless all are closed."""

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if is_failure(error):
            for file in self.files:
                file._discard_failed()
        super().__exit__(kind if is_failure(error) else None, error, traceback)

    def complete(self, commit: bool = True) -> None:
        unclosed = [file.path for file in self.files if not file.closed]
        super().complete(commit and not unclosed)
        if commit and unclosed:
            raise ValueError(f"the transaction was discarded: close the file {unclosed[0]} before it ends")
