"""Reports a write through simplecache:: that is never closed.

Only its close calls Forebay. It cannot be published at exit, because fsspec may have removed the
cache's directory by then.
"""

import functools
import os
from types import SimpleNamespace
from typing import Any

from fsspec.implementations.cached import LocalTempFile

from forebay import _unclosed


class _WatchedFile(LocalTempFile):
    """Has what _unclosed needs of a file."""

    closed: bool

    @property
    def _handle(self) -> SimpleNamespace:
        return SimpleNamespace(pending=not self.closed and not self.fh.closed and self._pid == os.getpid())

    def _abandon(self) -> None:
        self.closed = True

    def _end_unclosed(self) -> None:
        if self._handle.pending:
            self._abandon()
            _unclosed.report_loss(self.path, "a file from simplecache:: needs `close()` or a with block")

    _prepare_for_exit = _end_unclosed

    def __del__(self) -> None:
        _unclosed.after_wrappers(self._end_unclosed)
        _unclosed.release(self)


def watch(file_system: type) -> None:
    """Watches the files that caches of the given class of file system open from now on."""
    initialize = LocalTempFile.__init__

    @functools.wraps(initialize)
    def initialize_and_watch(file: Any, *args: Any, **kwargs: Any) -> None:
        initialize(file, *args, **kwargs)
        if file.autocommit and isinstance(getattr(file.fs, "fs", None), file_system):
            file._pid = os.getpid()
            file.__class__ = _WatchedFile
            _unclosed.keep(file, file.fh)
            _unclosed.track(file)

    LocalTempFile.__init__ = initialize_and_watch
