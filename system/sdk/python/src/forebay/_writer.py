"""Writes one version of a file to the workers that the leader names."""

import asyncio
import os
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass

import google_crc32c

from forebay._errors import ForebayError, make_error
from forebay._masters import Masters, Retry
from forebay._proto import Message, pb
from forebay._reader import FAILS_OVER, OpenFile, Reader
from forebay._umask import umask

_PAGE_BYTES = 1 << 20
_MEMORY_BYTES = 16 << 20
_PREPARE_ATTEMPTS = 3


@dataclass(frozen=True)
class WriteOptions:
    """See ForebayFileSystem for the meaning of the fields."""

    write_type: int
    replicas: int
    block_size: int


class Writer:
    """Writes a file, which changes only when close succeeds. It belongs to one event loop.

    The data is sent in segments: the whole file for a write-through, and otherwise one block at a
    time. A segment is collected in memory or a temporary file, and is then sent to as many workers
    as it needs, so a worker can fail at any time.
    """

    def __init__(self, masters: Masters, reader: Reader, options: WriteOptions) -> None:
        self._masters, self._reader, self._options = masters, reader, options
        self._write_type = options.write_type
        self._segment = tempfile.SpooledTemporaryFile(_MEMORY_BYTES)
        self._start = self.length = 0  # the offsets at which the segment begins and ends
        self._source: Message = None  # the persisted file that precedes the segment
        self._complete = pb.CompleteFile()
        self._keep_alive: asyncio.Task[None] | None = None
        self._pid = os.getpid()

    @property
    def inherited(self) -> bool:
        """Whether the write belongs to the process from which this one was forked."""
        return self._pid != os.getpid()

    @property
    def pending(self) -> bool:
        """Whether this process has yet to close or abort the write."""
        return self._keep_alive is not None and not self.inherited

    async def create(self, path: str, mode: str, permissions: int = 0o644) -> None:
        """Begins the write in the mode "w", "x" or "a". A new file gets the permissions, less the umask."""
        base = None
        if mode == "a":
            try:
                base = await self._reader.open(path, to_change=True)
            except FileNotFoundError:
                mode = "x"
        request = pb.CreateFile(
            path=path, mode=permissions, recursive=True, overwrite=mode != "x", block_size=self._options.block_size,
            replication_durable=self._options.replicas, atomic=base is None, umask=umask(),
        )  # fmt: skip
        if base:
            request.path, request.if_inode, request.if_version = base.status.path, base.ref.inode, base.ref.version
            request.no_takeover = self._complete.conditional = True
            if base.ref.persisted and base.ref.length > 0 and self._write_type != pb.WRITE_TYPE_MUST_CACHE:
                self._write_type, self._source = pb.WRITE_TYPE_THROUGH, base.ref
                self._start = self.length = base.ref.length
        request.write_type = self._write_type
        self._status = (await self._masters.mutate(create_file=request)).status
        self._keep_alive = asyncio.ensure_future(self._masters.keep_alive(await self._masters.session()))
        if base and not self._source:
            await self._copy(base)

    async def _copy(self, base: OpenFile) -> None:
        try:
            for offset in range(0, base.ref.length, _MEMORY_BYTES):
                await self.write(await self._reader.read(base, offset, offset + _MEMORY_BYTES))
        except BaseException:
            await self.abort()
            raise

    @property
    def _through(self) -> bool:
        return self._write_type in (pb.WRITE_TYPE_THROUGH, pb.WRITE_TYPE_CACHE_THROUGH)

    async def write(self, data: bytes) -> None:
        """Appends data. After an error, call abort."""
        rest, size = memoryview(data), self._status.block_size
        while rest:
            room = len(rest) if self._through else size - self.length % size
            self.length += self._segment.write(rest[:room])
            self._segment.flush()  # A forked child would write the buffer again when it exits.
            rest = rest[room:]
            if not self._through and self.length % size == 0:
                await self._send_segment()

    async def close(self) -> None:
        """Stores the rest of the data and publishes the file. After an error, the file is unchanged."""
        try:
            for attempts_left in reversed(range(_PREPARE_ATTEMPTS)):
                try:
                    await self._finish()
                    break
                except ForebayError as e:  # A worker can lose a write-through before it is committed.
                    if e.kind != "DATA_LOST" or not self._through or attempts_left == 0:
                        raise
                    del self._complete.blocks[:]
        except BaseException:
            await self.abort()
            raise
        self._release()

    async def _finish(self) -> None:
        if self._through or self.length > self._start:
            await self._send_segment()
        done, s = self._complete, self._status
        done.inode, done.version, done.path = s.id, s.version, done.path or s.path
        done.length, done.write_type = self.length, self._write_type
        await self._masters.mutate(complete_file=done, slow=self._through)

    async def abort(self) -> None:
        """Discards the write. It does nothing if the write has ended."""
        if self._release():
            try:
                await self._masters.mutate(abandon_file=pb.AbandonFile(inode=self._status.id, version=self._status.version))
            except ForebayError:
                pass  # The write ends with its session.

    def abort_soon(self) -> None:
        """Starts abort from any thread, without blocking, as a finalizer must."""
        task = self._keep_alive
        if task and not task.get_loop().is_closed() and not sys.is_finalizing():
            asyncio.run_coroutine_threadsafe(self.abort(), task.get_loop())

    def _release(self) -> bool:
        """Frees the write's resources, and reports whether it was still open."""
        self._segment.close()
        task, self._keep_alive = self._keep_alive, None
        if task:
            task.cancel()
        return task is not None

    async def _send_segment(self) -> None:
        s, retry = self._status, Retry(self._masters.timeout)
        done: set[str] = set()
        while True:
            block = 0 if self._through else self._start // s.block_size
            request = pb.RouteWrite(inode=s.id, version=s.version, write_type=self._write_type, block=block)
            request.edit = self._complete.conditional
            result = await self._masters.read(route_write=request)
            route, self._complete.path = result.route, result.status.path
            ids = {worker.address: worker.id for worker in route.blocks[0].workers}
            replicas = max(route.replicas, self._options.replicas if self._write_type == pb.WRITE_TYPE_ASYNC_THROUGH else 1)
            failure = make_error("UNAVAILABLE", f"the write needs {replicas} live workers", s.path)
            for address in self._reader.order([address for address in ids if address not in done]):
                try:
                    response = await self._upload(address, route.header)
                except ForebayError as e:
                    if e.kind not in FAILS_OVER and e.kind != "NO_SPACE":
                        raise
                    self._reader.avoid(address, failure := e)
                    continue
                done.add(address)
                for index in response.blocks:
                    self._complete.blocks.add(index=index, workers=[ids[address]])
                if self._through:  # The segment is kept until the leader has committed it.
                    self._complete.prepared.worker, self._complete.prepared.id = ids[address], response.prepared
                    return
                if len(done) >= replicas:
                    self._start = self.length
                    self._segment.seek(0)
                    self._segment.truncate()
                    return
            if failure.kind == "NO_SPACE":
                raise failure
            await retry.wait(failure)

    def _requests(self, header: Message) -> Iterator[Message]:
        yield pb.WriteRequest(header=header)
        if self._source:
            yield pb.WriteRequest(source=pb.SourceRange(file=self._source, length=self._source.length))
        offset, size, cache = self._start, self._status.block_size, self._write_type != pb.WRITE_TYPE_THROUGH
        self._segment.seek(0)
        while data := self._segment.read(min(_PAGE_BYTES - offset % _PAGE_BYTES, size - offset % size)):
            yield pb.WriteRequest(offset=offset, cache=cache, crc32c=google_crc32c.value(data), data=data)
            offset += len(data)
        yield pb.WriteRequest(last=True)

    async def _upload(self, address: str, header: Message) -> Message:
        if self._source:
            self._source = (await self._masters.read(route_read=pb.RouteRead(file=self._source))).route.file
        async with self._masters.transport.call(address, "Data/Write", pb.WriteRequest, pb.WriteResponse) as stream:
            for request in self._requests(header):
                await stream.send_message(request, end=request.last)
            response = await stream.recv_message()
            await stream.recv_trailing_metadata()
        return response
