"""Finds out why a file is being closed.

A wrapper, such as io.TextIOWrapper, fsspec's OpenFile or a Parquet writer, calls close on its file
in the same way after a complete write, after an exception in its ``with`` block, and when it is
garbage-collected. Other libraries create these wrappers, so only the call stack shows the reason.
"""

import dis
import inspect
import io
from types import FrameType
from typing import Any, NamedTuple

from fsspec import AbstractFileSystem

_EXIT_AFTER_EXCEPTION = dis.opmap["WITH_EXCEPT_START"]


class Cleanups(NamedTuple):
    """Counts the cleanups that a thread is running.

    A file compares the counts with those at its opening, because a cleanup may itself write a whole
    file, such as a last checkpoint.
    """

    failed_blocks: int  # ``with`` blocks that are exiting because of an exception
    finalizers: int

    @classmethod
    def running(cls) -> "Cleanups":
        failed_blocks = finalizers = 0
        frame = inspect.currentframe()
        while frame := frame and frame.f_back:
            failed_blocks += frame.f_code.co_code[frame.f_lasti] == _EXIT_AFTER_EXCEPTION
            finalizers += _is_finalizer(frame)
        return cls(failed_blocks, finalizers)


def _is_finalizer(frame: FrameType) -> bool:
    if frame.f_code.co_name == "__del__":  # With a zip:// URL, fsspec finishes the archive only there.
        return not isinstance(frame.f_locals.get("self"), AbstractFileSystem)
    # The finalizer of io.IOBase has no frame. It sets this attribute and calls close.
    return frame.f_code.co_name == "close" and getattr(frame.f_locals.get("self"), "_finalizing", False) is True


class CompressedFile(io.BufferedIOBase):
    """Closes a file after its compressor. Most compressors leave that to the garbage collector."""

    def __init__(self, compressor: Any, file: Any) -> None:
        self._compressor, self._file = compressor, file
        self._dealloc_warn = file._dealloc_warn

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
        if not self._file.closed:
            self._compressor.close()
            self._file.close()
