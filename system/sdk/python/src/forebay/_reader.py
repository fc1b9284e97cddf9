"""Reads files from the workers that the leader names."""

import asyncio
import logging
import secrets
import time
from collections import defaultdict
from collections.abc import Awaitable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import google_crc32c

from forebay._errors import TRANSIENT, ForebayError, make_error
from forebay._invalidations import Invalidations
from forebay._masters import Masters, Retry
from forebay._namespace import Namespace
from forebay._proto import Message, pb
from forebay._relays import MAX_DETOURS, PAGE_BYTES, Relays

#: The kinds after which another worker, or a new route, may succeed.
FAILS_OVER = TRANSIENT | {"UNAUTHENTICATED", "CORRUPTED", "UNKNOWN", "INTERNAL"}

_ROUTE_BLOCKS = 16  # blocks whose workers one request returns
PIECE_BYTES, _PIECES_AT_ONCE = 4 << 20, 8  # A long read is divided, so that workers fetch it in parallel.
_BATCH_FILES, _BATCH_BYTES, _SMALL_BYTES = 256, 8 << 20, 1 << 20
_LOOKUPS_AT_ONCE = 1024
_AVOID_SECONDS = 10  # how long a worker that has failed is tried last

_log = logging.getLogger("forebay")


async def gather[T](calls: Iterable[Awaitable[T]]) -> list[T]:
    """Like asyncio.gather, but cancels the other calls when one fails."""
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


class OpenFile:
    """One version of a file, and the workers for some of its blocks."""

    def __init__(self, result: Message) -> None:
        self.status = status = result.status
        if status.type != pb.FILE_TYPE_FILE:
            kind = "IS_DIRECTORY" if status.type == pb.FILE_TYPE_DIRECTORY else "INVALID_ARGUMENT"
            raise make_error(kind, "it is not a regular file", status.path)
        if status.unreadable:
            detail = f"you may not read it (mode {status.mode:04o}, owner {status.owner}:{status.group})"
            raise make_error("PERMISSION_DENIED", detail, status.path)
        if not status.completed:
            raise make_error("INCOMPLETE", "it is still being written", status.path)
        self.follow(result.route)

    def follow(self, route: Message) -> None:
        self.ref = route.file
        self.workers = {block.index: [worker.address for worker in block.workers] for block in route.blocks}

    @property
    def may_broadcast(self) -> bool:
        """Whether reads may make extra copies of the file."""
        return bool(self.ref.persisted and not self.status.replication_max)


@dataclass
class _Range:
    """A read within one block. offset advances as the chunks arrive."""

    file: OpenFile
    offset: int
    end: int
    no_footer: bool
    chunks: list[bytes] = field(default_factory=list)
    detours: int = 0  # referrals and failed relays


class Reader:
    """Opens and reads files. It belongs to one event loop."""

    def __init__(self, masters: Masters, invalidations: Invalidations) -> None:
        self._invalidations = invalidations
        self._masters, self._transport = masters, masters.transport
        self.namespace = Namespace(masters)
        self._failed: dict[str, float] = {}
        self._relays = Relays()

    def order(self, addresses: Sequence[str]) -> list[str]:
        """Returns addresses with those of recently failed workers last."""
        return sorted(addresses, key=lambda address: self._failed.get(address, 0) > time.monotonic())

    def avoid(self, address: str, error: ForebayError) -> None:
        """Records that a worker has failed."""
        if error.kind == "UNAVAILABLE":
            self._failed[address] = time.monotonic() + _AVOID_SECONDS

    def _lookup(self, path: str, route: int, sync: bool, follow: bool = True) -> Message:
        return pb.GetStatus(path=path, route=route, sync_override=sync, follow=follow, **self._invalidations.limits(path))

    async def stat(self, path: str, route: int = 0, sync: bool = False, follow: bool = True, to_change: bool = False) -> Message:
        """Returns the result of GetStatus. follow applies to a symbolic link in the last component.

        A caller that will change the real path passes to_change, so that planted links are refused.
        """
        request = self._lookup(path, route, sync, follow)
        request.purpose = pb.PURPOSE_CHANGE if to_change else pb.PURPOSE_READ
        return await self.namespace.read(get_status=request)

    async def stat_many(self, paths: Sequence[str], route: int = 0, sync: bool = False) -> list[Message | ForebayError]:
        """Is like stat, with one request for every thousand paths."""
        results = []
        for start in range(0, len(paths), _LOOKUPS_AT_ONCE):
            some = paths[start : start + _LOOKUPS_AT_ONCE]
            results += await self.namespace.read_many([pb.Operation(get_status=self._lookup(one, route, sync)) for one in some])
        return results

    async def open(self, path: str, to_change: bool = False) -> OpenFile:
        return OpenFile(await self.stat(path, _ROUTE_BLOCKS, to_change=to_change))

    async def open_many(self, paths: Sequence[str], blocks: int) -> list[OpenFile | ForebayError]:
        """Opens files with one request for every thousand."""
        opened: list[OpenFile | ForebayError] = []
        for result in await self.stat_many(paths, blocks):
            try:
                opened.append(result if isinstance(result, ForebayError) else OpenFile(result))
            except ForebayError as e:
                opened.append(e)
        return opened

    async def read(self, file: OpenFile, start: int, end: int, no_footer: bool = False) -> bytes:
        """Returns a range of a file, clipped to its length. See ReadRequest.no_footer."""
        end, size, pieces = min(end, file.ref.length), file.ref.block_size, []
        while start < end:
            stop = min(end, (start // size + 1) * size, (start // PIECE_BYTES + 1) * PIECE_BYTES)
            pieces.append((start, stop))
            start = stop
        limit = asyncio.Semaphore(_PIECES_AT_ONCE)

        async def piece(start: int, stop: int) -> list[bytes]:
            async with limit:
                return await self._read_piece(file, start, stop, no_footer)

        try:
            return b"".join(chunk for chunks in await gather(piece(*p) for p in pieces) for chunk in chunks)
        except ForebayError as e:
            if e.kind in ("STALE", "NOT_FOUND"):  # Sync with the under store, so that the next open succeeds.
                await self.stat(file.status.path, sync=True)
            e.filename = file.status.path
            raise

    async def _read_piece(self, file: OpenFile, offset: int, end: int, no_footer: bool) -> list[bytes]:
        """Reads a range within one block. After a failure, it continues at another worker."""
        wanted = _Range(file, offset, end, no_footer)
        index, retry = offset // file.ref.block_size, Retry(self._masters.timeout)
        while True:
            if not file.workers.get(index):
                request = pb.RouteRead(file=file.ref, first=index, count=_ROUTE_BLOCKS)
                file.follow((await self.namespace.read(route_read=request)).route)
            for address in self.order(file.workers[index]):
                try:
                    await self._read_with_relays(address, wanted)
                    return wanted.chunks
                except ForebayError as e:
                    if e.kind not in FAILS_OVER and (file.ref.persisted or e.kind not in ("NOT_FOUND", "DATA_LOST")):
                        raise
                    self.avoid(address, failure := e)
            file.workers.pop(index, None)
            await retry.wait(failure)

    async def _read_with_relays(self, address: str, wanted: _Range) -> None:
        """Completes a read at a worker of its route, or at relays. Only errors of that worker are raised."""
        short = wanted.end - wanted.offset < PAGE_BYTES <= wanted.offset
        while wanted.offset < wanted.end:
            if not wanted.file.may_broadcast or wanted.detours >= MAX_DETOURS:
                await self._stream(address, wanted)
            elif relay := self._relays.find(wanted.file.ref, wanted.offset, short):
                try:
                    await self._stream(relay, wanted, relayed=True)
                except ForebayError:
                    self._relays.fail(relay)
            else:
                await self._stream(address, wanted, reader=self._relays.describe())
            wanted.detours += 1

    async def _stream(self, address: str, wanted: _Range, reader: Message = None, relayed: bool = False) -> None:
        """Makes one call, which completes the read, ends in a referral, or raises an error."""
        ref, referred = wanted.file.ref, False
        length = wanted.end - wanted.offset
        request = pb.ReadRequest(
            file=ref, offset=wanted.offset, length=length, no_footer=wanted.no_footer, reader=reader, relayed=relayed
        )
        try:
            async with self._transport.call(address, "Data/Read", pb.ReadRequest, pb.ReadResponse) as stream:
                await stream.send_message(request, end=True)
                async for chunk in stream:
                    data = chunk.data
                    misplaced = chunk.offset != wanted.offset or len(data) > wanted.end - wanted.offset
                    if misplaced or google_crc32c.value(data) != chunk.crc32c:
                        raise make_error("CORRUPTED", f"{address} sent a damaged chunk at offset {wanted.offset}")
                    if reader is not None and chunk.HasField("relay"):
                        self._relays.accept(ref, wanted.offset, chunk.relay)
                        referred = not data
                    wanted.chunks.append(data)
                    wanted.offset += len(data)
                await stream.recv_trailing_metadata()
        except ForebayError:
            if wanted.offset < wanted.end:
                raise
        if wanted.offset < wanted.end and not referred:
            raise make_error("UNKNOWN", f"{address} ended the read at offset {wanted.offset} instead of {wanted.end}")

    async def read_path(self, path: str, start: int | None = None, end: int | None = None) -> bytes:
        """Returns a slice of a file. If the file changes meanwhile, it reads the new version."""
        for _ in range(2):
            try:
                return await self._read_slice(path, start, end)
            except ForebayError as e:
                if e.kind != "STALE":
                    raise
        return await self._read_slice(path, start, end)

    async def _read_slice(self, path: str, start: int | None, end: int | None) -> bytes:
        request = self._lookup(path, _ROUTE_BLOCKS, sync=False)
        if start or end is not None:  # Slices in quick succession count as one open.
            request.range = hash((start, end)) % 2**32 + 2
        file = OpenFile(await self.namespace.read(get_status=request))
        return await self.read(file, *slice(start, end).indices(file.ref.length)[:2])

    async def read_files(self, paths: Sequence[str]) -> list[bytes | ForebayError]:
        """Returns the content of each file. Small files share their requests."""
        results: list[bytes | ForebayError | None] = [None] * len(paths)
        batches: dict[str, list[list[int]]] = defaultdict(lambda: [[]])
        sizes: dict[str, int] = defaultdict(int)
        batched: dict[int, OpenFile] = {}
        relayed: dict[int, OpenFile] = {}
        for i, file in enumerate(await self.open_many(paths, 1)):
            if isinstance(file, ForebayError):
                results[i] = file
            elif 0 < file.ref.length <= min(_SMALL_BYTES, file.ref.block_size) and file.workers[0]:
                if file.may_broadcast and self._relays.find(file.ref, 0, short=False):
                    relayed[i] = file
                    continue
                address, batched[i] = self.order(file.workers[0])[0], file
                if len(batches[address][-1]) == _BATCH_FILES or sizes[address] + file.ref.length > _BATCH_BYTES:
                    batches[address].append([])
                    sizes[address] = 0
                batches[address][-1].append(i)
                sizes[address] += file.ref.length
        limit = asyncio.Semaphore(_PIECES_AT_ONCE)

        async def read_batch(address: str, batch: list[int]) -> None:
            reader = self._relays.describe() if all(batched[i].may_broadcast for i in batch) else None
            request = pb.ReadFilesRequest(files=[batched[i].ref for i in batch], reader=reader)
            try:
                async with limit:
                    response = await self._transport.unary(
                        address, "Data/ReadFiles", request, pb.ReadFilesResponse, self._masters.timeout
                    )
            except ForebayError as e:
                return self.avoid(address, e)
            for i, reply in zip(batch, response.files, strict=True):
                data = reply.data
                if len(data) == batched[i].ref.length and google_crc32c.value(data) == reply.crc32c:
                    results[i] = data
                if reply.HasField("relay"):
                    self._relays.accept(batched[i].ref, 0, reply.relay)

        async def read_alone(i: int) -> bytes | ForebayError:
            if (done := results[i]) is not None:
                return done
            try:
                async with limit:
                    if i in relayed:
                        with suppress(ForebayError):  # The file may have changed since it was opened.
                            return await self.read(relayed[i], 0, relayed[i].ref.length)
                    return await self.read_path(paths[i])
            except ForebayError as e:
                return e

        await gather(read_batch(address, batch) for address, some in batches.items() for batch in some)
        return await gather(read_alone(i) for i in range(len(paths)))


class Plan:
    """An order of reads that has been announced to the workers."""

    _BLOCKS_PER_REQUEST = 1024

    def __init__(self, reader: Reader) -> None:
        self._reader, self._id = reader, secrets.randbits(64)
        self._sent: dict[str, int] = defaultdict(int)  # the number of blocks, by worker
        self._failed: set[str] = set()

    async def extend(self, paths: Sequence[str]) -> None:
        """Appends files. A plan is only a hint, so this skips unreadable files and failed workers."""
        for start in range(0, len(paths), _LOOKUPS_AT_ONCE):
            blocks = defaultdict(list)
            for file in await self._reader.open_many(paths[start : start + _LOOKUPS_AT_ONCE], 1 << 14):
                if isinstance(file, OpenFile) and file.ref.persisted:
                    for index, workers in file.workers.items():
                        for address in self._reader.order(workers)[:1]:
                            blocks[address].append(pb.PlannedBlock(file=file.ref, index=index))
            await gather(self._append(address, some) for address, some in blocks.items())

    async def _append(self, address: str, blocks: list[Message]) -> None:
        for start in range(0, len(blocks), self._BLOCKS_PER_REQUEST):
            some = blocks[start : start + self._BLOCKS_PER_REQUEST]
            await self._update(address, blocks=some, start=self._sent[address])
            self._sent[address] += len(some)

    async def cancel(self) -> None:
        """Makes the workers forget the plan. They also do that after 15 minutes without progress."""
        await gather(self._update(address, cancel=True) for address in self._sent)

    async def _update(self, address: str, **fields: object) -> None:
        if address in self._failed:
            return
        request = pb.UpdatePlanRequest(plan=self._id, **fields)
        try:
            await self._reader._transport.unary(address, "Data/UpdatePlan", request, pb.UpdatePlanResponse, 10)
        except ForebayError as e:
            self._failed.add(address)
            _log.warning("the worker at %s does not prefetch: %s", address, e)
