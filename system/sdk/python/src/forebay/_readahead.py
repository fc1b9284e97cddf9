"""Reads ahead of a sequential reader, in proportion to what it has read, as the Go client does."""

import asyncio
import weakref
from collections import deque
from typing import ClassVar, NamedTuple

from forebay._reader import PIECE_BYTES, OpenFile, Reader

_FIRST_BYTES = 1 << 20  # A shorter run from the start gets one piece.
_SMALL_WINDOW_BYTES = 256 << 10  # Up to this length, the window doubles.
_SLACK_BYTES = 2 << 20  # the longest gap in a run
_FILE_BYTES, _PROCESS_BYTES = 64 << 20, 256 << 20  # At these limits, reads request only what they need.


class Piece(NamedTuple):
    """A range that has been requested."""

    start: int
    end: int
    data: "asyncio.Future[bytes]"


class Readahead:
    """Serves the reads of one open file. It belongs to the event loop on which it is created.

    A run is a sequence of nearly contiguous reads. Any other read drops what has been requested.
    """

    _all: "weakref.WeakSet[Readahead]" = weakref.WeakSet()  # those that hold pieces
    # The inodes whose footers were read, oldest first. Parquet readers open a file again for its columns.
    _footers: ClassVar[deque[int]] = deque(maxlen=1024)

    def __init__(self, reader: Reader, file: OpenFile) -> None:
        self.loop = asyncio.get_running_loop()
        self._reader, self._file = reader, file
        self._lock = asyncio.Lock()
        self._pieces: deque[Piece] = deque()  # contiguous
        self._held = 0  # the length of the pieces
        self._end: int | None = None  # where the run ends; None before the first read
        self._length = 0  # the bytes that the run has read, less those that it has skipped
        self._from_start = False

    async def read(self, start: int, end: int, buffered_bytes: int) -> list[tuple[int, bytes]]:
        """Returns contiguous pieces, with their offsets, that cover a nonempty range of the file.

        buffered_bytes is how much more the caller has read of the last piece that it was given.
        """
        async with self._lock:
            earned = self._record(start, end, buffered_bytes)
            wanted = min(self._window_end(start, end, earned), self._file.ref.length)

            result = []
            try:
                while start < end:
                    self._request(start, end, wanted)
                    piece = next(piece for piece in self._pieces if start < piece.end)
                    result.append((piece.start, await piece.data))
                    start = piece.end
            except BaseException:
                self.drop()
                raise
            return result

    def drop(self) -> None:
        """Cancels and forgets all pieces."""
        while self._pieces:
            self._drop_first()
        self._all.discard(self)

    def _drop_first(self) -> None:
        piece = self._pieces.popleft()
        piece.data.cancel()
        self._held -= piece.end - piece.start

    def _record(self, start: int, end: int, buffered_bytes: int) -> int:
        """Adds a read to the run, or starts another run. Returns the run's length before the read."""
        if self._end is not None and self._pieces and start >= self._pieces[0].start:
            consumed = max(min(start - self._end, buffered_bytes), 0)
            gap = max(start - self._end - consumed, 0)
            if gap <= min(max(self._length + consumed, end - start), _SLACK_BYTES):
                earned = max(self._length + consumed - gap, 0)
                self._length = earned + max(end - max(start, self._end), 0)
                self._end = max(self._end, end)
                return earned

        self.drop()
        if start > 0 and end == self._file.ref.length:
            self._footers.append(self._file.ref.inode)

        # A reader that looks elsewhere first, as for a Parquet footer, needs only parts of the file.
        self._from_start = start == 0 and (self._end is None or self._from_start)
        self._end, self._length = end, end - start
        return 0

    def _window_end(self, start: int, end: int, earned: int) -> int:
        """Returns the offset up to which data should be requested."""
        if self._from_start and earned < _FIRST_BYTES:
            return -(-end // PIECE_BYTES) * PIECE_BYTES
        if self._from_start:
            return -(-(end + 2 * max(earned, PIECE_BYTES)) // PIECE_BYTES) * PIECE_BYTES
        if earned >= PIECE_BYTES:
            return max((end + earned) // PIECE_BYTES * PIECE_BYTES, end)
        if end <= (self._pieces[-1].end if self._pieces else 0):
            return end
        return max(start + max(earned // 2, min(earned, _SMALL_WINDOW_BYTES)), end)

    def _request(self, start: int, needed: int, wanted: int) -> None:
        """Makes a piece contain start, and requests more up to wanted, within the limits."""
        if self._pieces and self._pieces[-1].end < start:
            self.drop()
        # One piece before start is kept, because readline goes back a little after each read.
        while len(self._pieces) > 1 and self._pieces[1].end <= start:
            self._drop_first()

        self._all.add(self)
        if sum(other._held for other in list(self._all)) >= _PROCESS_BYTES:
            wanted = min(wanted, max(needed, start + _SMALL_WINDOW_BYTES))

        at = self._pieces[-1].end if self._pieces else start
        while at < wanted and self._held < _FILE_BYTES:
            stop = min(wanted, (at // PIECE_BYTES + 1) * PIECE_BYTES)
            no_footer = self._file.ref.inode not in self._footers.copy()  # Other event loops may append.
            data = asyncio.ensure_future(self._reader.read(self._file, at, stop, no_footer))
            data.add_done_callback(_ignore_error)
            self._pieces.append(Piece(at, stop, data))
            self._held += stop - at
            at = stop


def _ignore_error(data: "asyncio.Future[bytes]") -> None:
    """Keeps asyncio from logging the failure of a piece that is never read."""
    if not data.cancelled():
        data.exception()


def join(pieces: list[tuple[int, bytes]], start: int, end: int) -> bytes:
    """Returns a range of the result of Readahead.read."""
    return b"".join(memoryview(data)[max(start - offset, 0) : end - offset] for offset, data in pieces)
