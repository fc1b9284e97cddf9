"""The fsspec file system."""

import asyncio
import atexit
import difflib
import grp
import inspect
import os
import posixpath
import pwd
import warnings
import weakref
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from datetime import datetime, timezone
from glob import has_magic
from typing import Any, NamedTuple, cast

from fsspec.asyn import AbstractAsyncStreamedFile, AsyncFileSystem, get_loop, sync, sync_wrapper
from fsspec.callbacks import DEFAULT_CALLBACK
from fsspec.spec import AbstractBufferedFile
from fsspec.utils import stringify_path

from forebay._errors import ForebayError, make_error
from forebay._masters import Masters
from forebay._proto import Message, pb
from forebay._readahead import Readahead, join
from forebay._reader import OpenFile, Plan, Reader
from forebay._transport import Credentials, Transport
from forebay._writer import WriteOptions, Writer

_COPY_BYTES = 32 << 20
_LINE_BYTES = 4 << 10  # how much readline examines at a time
_APPEND_ATTEMPTS = 3
_TYPES = {pb.FILE_TYPE_FILE: "file", pb.FILE_TYPE_DIRECTORY: "directory", pb.FILE_TYPE_SYMLINK: "link"}

Info = dict[str, Any]


class _Client(NamedTuple):
    masters: Masters
    reader: Reader


def _addresses(masters: str | Sequence[str] | None) -> list[str]:
    """Returns the given masters. If one is among FOREBAY_MASTERS, the others are added."""
    known = [address.strip() for address in os.environ.get("FOREBAY_MASTERS", "").split(",") if address.strip()]
    given = masters.split(",") if isinstance(masters, str) else list(masters or [])
    if not given or set(given) & set(known):
        given += [address for address in known if address not in given]
    return given or ["127.0.0.1:19998"]


def _process_identity() -> Message:
    """Returns this process's user, which a cluster without authentication cannot find out."""
    try:
        account = pwd.getpwuid(os.geteuid())
        return pb.Identity(user=account.pw_name, groups=[grp.getgrgid(account.pw_gid).gr_name])
    except KeyError:
        return pb.Identity()


def _raise_unless_missing(error: OSError) -> None:
    if not isinstance(error, FileNotFoundError | NotADirectoryError):
        raise error


def _info(status: Message, name: str) -> Info:
    return {
        "name": name, "size": status.length, "type": _TYPES.get(status.type, "other"), "mtime": status.mod_time / 1e9,
        "mode": status.mode, "owner": status.owner, "group": status.group, "ino": status.id, "version": status.version,
        "islink": status.type == pb.FILE_TYPE_SYMLINK,
    }  # fmt: skip


class ForebayFileSystem(AsyncFileSystem):
    """The files of a Forebay cluster, at ``forebay:///path`` or ``forebay://host:port/path``.

    Every operation is also available as a coroutine, such as ``_cat_file``. An instance can be
    pickled, and used after fork(). Operations survive the failure of the leader or of a worker.

    Args:
        masters: The masters' addresses. The default is FOREBAY_MASTERS, or else the local cluster.
        certs: A directory from ``forebay auth cert``, for TLS. The default is FOREBAY_CERTS.
        token: A bearer token or a JWT. The default is FOREBAY_TOKEN.
        token_file: A file with such a token. The default is FOREBAY_SECURITY_TOKENFILE.
        cluster: The cluster ID in the certificates, for a client with a token and an external CA.
        user: The user to act as. Only admins, gateways and workers may name another user.
        timeout: How many seconds an operation keeps retrying.
        write_type: CACHE_THROUGH, THROUGH, ASYNC_THROUGH or MUST_CACHE.
        replicas: How many workers must have an ASYNC_THROUGH write before it succeeds.
        file_block_size: The block size of new files in bytes, or 0 for the cluster's default.
    """

    protocol = "forebay"
    root_marker = "/"

    def __init__(
        self,
        masters: str | Sequence[str] | None = None,
        *,
        certs: str | None = None,
        token: str | None = None,
        token_file: str | None = None,
        cluster: str | None = None,
        user: str | None = None,
        timeout: float = 30,
        write_type: str = "CACHE_THROUGH",
        replicas: int = 1,
        file_block_size: int = 0,
        **kwargs: Any,
    ) -> None:
        for name in kwargs:  # Libraries pass options of their own, so only a likely typing error is refused.
            for meant in difflib.get_close_matches(name, inspect.signature(self.__init__).parameters, 1, 0.8):  # type: ignore[misc]
                raise TypeError(f"there is no option {name!r}: did you mean {meant!r}?")
        super().__init__(**kwargs)
        self._strip_protocol = self._own_path  # type: ignore[method-assign]
        env = os.environ.get
        if not token and not token_file:
            token, token_file = env("FOREBAY_TOKEN"), env("FOREBAY_SECURITY_TOKENFILE")
        self._credentials = Credentials(
            certs or env("FOREBAY_CERTS"), token, token_file, cluster or env("FOREBAY_SECURITY_CLUSTER")
        )
        self._identity = pb.Identity(user=user)
        if not (user or self._credentials.certs or token or token_file):
            self._identity = _process_identity()
        if not hasattr(pb, f"WRITE_TYPE_{write_type}"):
            raise ValueError(f"write_type is {write_type!r}: want CACHE_THROUGH, THROUGH, ASYNC_THROUGH or MUST_CACHE")
        self._write_options = WriteOptions(getattr(pb, f"WRITE_TYPE_{write_type}"), replicas, file_block_size)
        self._addresses, self._timeout = _addresses(masters), float(timeout)
        self._clients: dict[asyncio.AbstractEventLoop, _Client] = {}

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        path = stringify_path(path)
        if path.startswith("forebay://"):
            path = path.removeprefix("forebay://").partition("/")[2]
        elif path.startswith("forebay:/"):  # Hadoop prints URLs without a host in this form.
            path = path.removeprefix("forebay:")
        return posixpath.normpath("/" + path.lstrip("/"))

    def _own_path(self, path: Any) -> Any:
        """Is like _strip_protocol, but refuses the URL of another cluster."""
        if isinstance(path, list):
            return [self._own_path(one) for one in path]
        masters = self._get_kwargs_from_urls(stringify_path(path)).get("masters")
        if masters and not set(masters.split(",")) & set(self._addresses):
            raise ValueError(f"{path} is not on this file system, whose masters are {','.join(self._addresses)}")
        return type(self)._strip_protocol(path)

    @staticmethod
    def _get_kwargs_from_urls(path: str) -> dict[str, Any]:
        masters = path.removeprefix("forebay://").partition("/")[0] if path.startswith("forebay://") else ""
        return {"masters": masters} if masters else {}

    @property
    def loop(self) -> Any:
        """The loop of the blocking methods. After fork(), that is a new one."""
        return self._loop if self._pid == os.getpid() else get_loop()

    @property
    def _client(self) -> _Client:
        """The connections of the running event loop."""
        loop = asyncio.get_running_loop()
        if loop not in self._clients:
            self._clients = {other: client for other, client in self._clients.items() if not other.is_closed()}
            masters = Masters(Transport(self._credentials), self._addresses, self._identity, self._timeout)
            self._clients[loop] = _Client(masters, Reader(masters))
        return self._clients[loop]

    async def _disconnect(self) -> None:
        """Closes the running loop's connections. A later operation connects again."""
        self._client.masters.transport.close()

    # The namespace.

    async def _info(self, path: str, **kwargs: Any) -> Info:
        path = self._strip_protocol(path)
        try:
            return _info((await self._client.reader.stat(path)).status, path)
        except NotADirectoryError as e:  # fsspec expects this for anything that does not exist.
            raise make_error("NOT_FOUND", str(e.strerror), path) from None

    # fsspec's versions of isfile, isdir and walk treat every error as a missing file, which would make
    # an outage look like an empty directory.

    async def _type(self, path: str) -> str | None:
        try:
            return cast(str, (await self._info(path))["type"])
        except FileNotFoundError:
            return None

    async def _isfile(self, path: str) -> bool:
        return await self._type(path) == "file"

    async def _isdir(self, path: str) -> bool:
        return await self._type(path) == "directory"

    def _walk(self, *args: Any, on_error: Any = _raise_unless_missing, **kwargs: Any) -> Any:
        return super()._walk(*args, on_error=on_error, **kwargs)

    def walk(self, *args: Any, on_error: Any = _raise_unless_missing, **kwargs: Any) -> Any:
        return super().walk(*args, on_error=on_error, **kwargs)

    async def _expand_path(self, path: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> list[str]:
        """Expands patterns, but takes a name such as "f[1]" literally if it exists."""
        found, others = set(), []
        for one in self._strip_protocol(path if isinstance(path, list) else [path]):
            if has_magic(one) and await self._exists(one):
                found |= {one, *(await self._find(one, maxdepth, withdirs=True) if recursive else [])}
            else:
                others.append(one)
        if others or not found:
            found.update(await super()._expand_path(others, recursive, maxdepth, **kwargs))
        return sorted(found)

    async def _ls(self, path: str, detail: bool = True, refresh: bool = False, **kwargs: Any) -> list[Info] | list[str]:
        """Lists a directory. With refresh, the master first looks for changes in the under store."""
        path, client, infos = self._strip_protocol(path), self._client, []
        request = pb.ListStatus(path=path, sync_override=refresh)
        while True:
            page = await client.masters.read(list_status=request)
            if page.status.type == pb.FILE_TYPE_SYMLINK:
                request.path = (await client.reader.stat(path)).status.path
                continue
            for status in page.entries:
                name = path
                if page.status.type == pb.FILE_TYPE_DIRECTORY:
                    name = posixpath.join(path, posixpath.basename(status.path))
                if status.type == pb.FILE_TYPE_SYMLINK:
                    infos.append(await self._link_info(status, name))
                elif status.completed or status.type != pb.FILE_TYPE_FILE:  # A new file appears when it is closed.
                    infos.append(_info(status, name))
            if not page.next_token:
                return infos if detail else [info["name"] for info in infos]
            request.start_after, request.sync_override = page.next_token, False

    async def _link_info(self, status: Message, name: str) -> Info:
        """Describes a link to a file as that file, which makes archived files transparent."""
        try:
            target = (await self._client.reader.stat(status.path)).status
        except ForebayError:
            return _info(status, name)
        return _info(target if target.type == pb.FILE_TYPE_FILE else status, name) | {"islink": True}

    async def _mkdir(self, path: str, create_parents: bool = True, **kwargs: Any) -> None:
        path = self._strip_protocol(path)
        if create_parents:
            await self._makedirs(posixpath.dirname(path), exist_ok=True)
        await self._client.masters.mutate(make_directory=pb.MakeDirectory(path=path, mode=0o755))

    async def _makedirs(self, path: str, exist_ok: bool = False) -> None:
        if not exist_ok:
            return await self._mkdir(path)
        request = pb.MakeDirectory(path=self._strip_protocol(path), mode=0o755, recursive=True)
        await self._client.masters.mutate(make_directory=request)

    async def _rmdir(self, path: str) -> None:
        await self._client.masters.mutate(remove=pb.Remove(path=self._strip_protocol(path), directory=True))

    async def _rm_file(self, path: str, **kwargs: Any) -> None:
        await self._client.masters.mutate(remove=pb.Remove(path=self._strip_protocol(path)))

    async def _rm(self, path: str | list[str], recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Removes files. A recursive removal of a directory is one operation of the master."""
        if maxdepth is not None:
            paths, recursive = await self._expand_path(path, recursive=recursive, maxdepth=maxdepth), False
        else:
            paths = await self._expand_path(path)
        for one in reversed(paths):  # Remove entries before their directories.
            await self._client.masters.mutate(remove=pb.Remove(path=one, recursive=recursive, force=True), slow=recursive)

    async def _mv(self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any) -> None:
        """Moves a file or directory, a list of them, or the matches of a pattern.

        Each move is an atomic rename, except between two under stores. A pattern matches directories
        only with recursive.
        """
        if maxdepth is not None:
            raise NotImplementedError("mv moves whole directories, so it takes no maxdepth")
        moves = await self._moves(path1, path2, recursive)
        sources, targets = {source for source, _ in moves}, {target for _, target in moves}
        if len(targets) < len(moves) or sources & targets:
            raise ValueError(f"moving {path1} to {path2} would overwrite a file that is being moved")
        for source, target in moves:
            await self._makedirs(posixpath.dirname(target), exist_ok=True)
            try:
                await self._client.masters.mutate(rename=pb.Rename(source=source, target=target), slow=True)
            except ForebayError as e:
                if e.kind != "CROSS_MOUNT" or f"{target}/".startswith(f"{source.rstrip('/')}/"):
                    raise
                await self._move_by_copy(source, target)

    async def _moves(self, path1: Any, path2: Any, recursive: bool) -> list[tuple[str, str]]:
        """Returns the source and the target of each move, except those that would change nothing."""
        sources = self._strip_protocol(path1 if isinstance(path1, list) else [path1])
        several = isinstance(path1, list)
        if not several and not await self._exists(sources[0]):
            matches = await self._glob(sources[0], detail=True) if has_magic(sources[0]) else {}
            sources, several = [name for name, info in matches.items() if recursive or info["type"] != "directory"], True
            if not sources:
                raise make_error("NOT_FOUND", "there is nothing to move", str(path1))
        if isinstance(path2, list):
            if len(path2) != len(sources):
                raise ValueError(f"mv got {len(sources)} sources and {len(path2)} targets")
            targets = self._strip_protocol(path2)
        else:
            target = self._strip_protocol(path2)
            into = several or str(path2).endswith("/") or await self._isdir(target)
            targets = [posixpath.join(target, posixpath.basename(one)) if into and one != target else target for one in sources]
        return [(source, target) for source, target in zip(sources, targets, strict=True) if source != target]

    async def _move_by_copy(self, source: str, target: str) -> None:
        """Copies a tree, and then removes only what it has copied."""
        names = sorted({source, *await self._find(source, withdirs=True)})
        for name in names:
            await self._cp_file(name, target + name.removeprefix(source))
        for name in reversed(names):
            await self._rm_file(name)

    async def _chmod(self, path: str, mode: int) -> None:
        await self._client.masters.mutate(set_attribute=pb.SetAttribute(path=self._strip_protocol(path), mode=mode))

    def modified(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], timezone.utc)

    # Reads.

    async def _cat_file(self, path: str, start: int | None = None, end: int | None = None, **kwargs: Any) -> bytes:
        return await self._client.reader.read_path(self._strip_protocol(path), start, end)

    async def _read_files(self, paths: Sequence[str]) -> list[bytes]:
        """Returns the contents of many files. Small ones are read with a few requests in all."""
        contents = []
        for result in await self._client.reader.read_files([self._strip_protocol(path) for path in paths]):
            if isinstance(result, ForebayError):
                raise result
            contents.append(result)
        return contents

    async def _prefetch(self, paths: Sequence[str], plan: Plan | None = None) -> Plan:
        """Announces that files will be read in this order, by any process, after those of plan.

        Workers fetch each file shortly before its turn, and evict those that are needed last.
        """
        plan = plan or Plan(self._client.reader)
        await plan.extend([self._strip_protocol(path) for path in paths])
        return plan

    async def _cancel_prefetch(self, plan: Plan) -> None:
        """Withdraws an order that will not be read to its end."""
        await plan.cancel()

    async def _get_file(self, rpath: str, lpath: Any, callback: Any = DEFAULT_CALLBACK, **kwargs: Any) -> None:
        reader = self._client.reader
        try:
            file = await reader.open(self._strip_protocol(rpath))
        except IsADirectoryError:
            return os.makedirs(lpath, exist_ok=True)
        callback.set_size(file.ref.length)
        with nullcontext(lpath) if hasattr(lpath, "write") else open(lpath, "wb") as out:
            for offset in range(0, file.ref.length, _COPY_BYTES):
                callback.relative_update(out.write(await reader.read(file, offset, offset + _COPY_BYTES)))

    # Writes.

    @asynccontextmanager
    async def _writing(self, path: str, mode: str) -> AsyncIterator[Writer]:
        """Returns a Writer that is closed at the end of the block, or aborted after an exception."""
        writer = await self._create(path, "x" if mode == "create" else "w")
        try:
            yield writer
        except BaseException:
            await writer.abort()
            raise
        await writer.close()

    async def _create(self, path: str, mode: str) -> Writer:
        attempts = _APPEND_ATTEMPTS if mode == "a" else 1
        while True:
            writer, attempts = Writer(*self._client, self._write_options), attempts - 1
            try:
                await writer.create(self._strip_protocol(path), mode)
                return writer
            except ForebayError as e:  # The file that an append extends may have changed after its lookup.
                if attempts == 0 or e.kind not in ("STALE", "ALREADY_EXISTS"):
                    raise

    async def _pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **kwargs: Any) -> None:
        async with self._writing(path, mode) as writer:
            await writer.write(value)

    async def _put_file(self, lpath: str, rpath: str, mode: str = "overwrite", callback: Any = DEFAULT_CALLBACK, **kwargs: Any) -> None:
        if os.path.isdir(lpath):
            return await self._makedirs(rpath, exist_ok=True)
        with open(lpath, "rb") as source:
            callback.set_size(os.fstat(source.fileno()).st_size)
            async with self._writing(rpath, mode) as writer:
                while data := source.read(_COPY_BYTES):
                    await writer.write(data)
                    callback.relative_update(len(data))

    async def _cp_file(self, path1: str, path2: str, **kwargs: Any) -> None:
        reader = self._client.reader
        try:
            file = await reader.open(self._strip_protocol(path1))
        except IsADirectoryError:
            return await self._makedirs(path2, exist_ok=True)
        async with self._writing(path2, "overwrite") as writer:
            for offset in range(0, file.ref.length, _COPY_BYTES):
                await writer.write(await reader.read(file, offset, offset + _COPY_BYTES))

    def _open(self, path: str, mode: str = "rb", **kwargs: Any) -> "ForebayFile":
        return ForebayFile(self, path, mode, sync(self.loop, self._begin, path, mode), **kwargs)

    async def open_async(self, path: str, mode: str = "rb", **kwargs: Any) -> "ForebayAsyncFile":
        if "b" not in mode or kwargs.get("compression"):
            raise ValueError("open_async supports only binary modes, without compression")
        return ForebayAsyncFile(self, path, mode, await self._begin(path, mode), **kwargs)

    async def _begin(self, path: str, mode: str) -> OpenFile | Writer:
        if mode not in ("rb", "wb", "xb", "ab"):
            raise NotImplementedError(f"the mode {mode!r} is not supported: a file is either read or written")
        if mode == "rb":
            return await self._client.reader.open(self._strip_protocol(path))
        return await self._create(path, mode[0])

    # fsspec derives the other blocking methods from their coroutines by itself.
    chmod = sync_wrapper(_chmod)
    mv = sync_wrapper(_mv)
    rmdir = sync_wrapper(_rmdir)

    def read_files(self, paths: Sequence[str]) -> list[bytes]:
        """The blocking form of _read_files."""
        return cast(list[bytes], sync(self.loop, self._read_files, paths))

    def prefetch(self, paths: Sequence[str], plan: Plan | None = None) -> Plan:
        """The blocking form of _prefetch."""
        return cast(Plan, sync(self.loop, self._prefetch, paths, plan))

    def cancel_prefetch(self, plan: Plan) -> None:
        """The blocking form of _cancel_prefetch."""
        sync(self.loop, self._cancel_prefetch, plan)


_writers: "weakref.WeakValueDictionary[int, ForebayFile]" = weakref.WeakValueDictionary()


@atexit.register
def _discard_writers() -> None:
    """Discards unclosed writes while the event loop's thread still runs. They may be incomplete."""
    for file in list(_writers.values()):
        if not file.closed and file._pid == os.getpid():
            warnings.warn(f"discarding the write of {file.path}, which was never closed", stacklevel=1)
            file.discard()


class _Reads:
    """The reads of one open file, on whichever event loop is current, as after fork()."""

    def __init__(self, fs: ForebayFileSystem, file: OpenFile) -> None:
        self._fs, self._file = fs, file
        self._readahead: Readahead | None = None
        self._last = (0, b"")  # the offset and the data of the piece that was read last
        self._buffered_bytes = 0  # returned from that piece since it was read

    def buffered(self, start: int, end: int) -> bytes | None:
        """Returns a range if that needs no event loop, which would be slow for small reads."""
        offset, data = self._last
        end = min(end, self._file.ref.length)
        if start >= end:
            return b""
        if start < offset or end > offset + len(data):
            return None
        self._buffered_bytes += end - start
        return data[start - offset : end - offset]

    async def read(self, start: int, end: int) -> bytes:
        if (data := self.buffered(start, end)) is not None:
            return data
        if not self._readahead or self._readahead.loop is not asyncio.get_running_loop():
            self._readahead = Readahead(self._fs._client.reader, self._file)

        buffered_bytes, self._buffered_bytes = self._buffered_bytes, 0
        pieces = await self._readahead.read(start, min(end, self._file.ref.length), buffered_bytes)
        self._last = pieces[-1]
        return join(pieces, start, end)

    def close(self) -> None:
        """Ends the readahead. It does not block, because the garbage collector may call it."""
        readahead, self._readahead, self._last = self._readahead, None, (0, b"")
        if readahead and not readahead.loop.is_closed():
            readahead.loop.call_soon_threadsafe(readahead.drop)


class ForebayFile(AbstractBufferedFile):
    """An open file. A reader sees one version. A writer changes the file when it is closed."""

    def __init__(self, fs: ForebayFileSystem, path: str, mode: str, handle: Any, **kwargs: Any) -> None:
        self._handle, self._pid = handle, os.getpid()
        self._reads = _Reads(fs, handle)
        kwargs["size"] = handle.ref.length if mode == "rb" else None
        kwargs["block_size"] = kwargs.get("block_size") or "default"
        kwargs["cache_type"] = kwargs.get("cache_type") or "none"
        super().__init__(fs, path, mode, **kwargs)
        if mode == "ab":
            self.loc = handle.length
        if mode != "rb":
            _writers[id(self)] = self

    def _fetch_range(self, start: int, end: int) -> bytes:
        if (data := self._reads.buffered(start, end)) is not None:
            return data
        return cast(bytes, sync(self.fs.loop, self._reads.read, start, end))

    def readuntil(self, char: bytes = b"\n", blocks: int | None = None) -> bytes:
        return cast(bytes, super().readuntil(char, blocks or _LINE_BYTES))

    def close(self) -> None:
        self._reads.close()
        super().close()

    def _upload_chunk(self, final: bool = False) -> bool:
        if self._pid != os.getpid():  # The parent process owns the write.
            return True
        try:
            sync(self.fs.loop, self._handle.write, self.buffer.getvalue())
        except BaseException:
            self.discard()
            raise
        if final and self.autocommit:
            self.commit()
        return True

    def commit(self) -> None:
        sync(self.fs.loop, self._handle.close)

    def discard(self) -> None:
        """Abandons the write, and leaves the file as it was."""
        self.closed = True
        sync(self.fs.loop, self._handle.abort)

    def __exit__(self, kind: object, *details: object) -> None:
        """Closes the file. After an exception it discards a write, so that no partial file appears."""
        if kind is not None and self.writable():
            self.discard()
        self.close()


class ForebayAsyncFile(AbstractAsyncStreamedFile):
    """Like ForebayFile, with coroutines."""

    def __init__(self, fs: ForebayFileSystem, path: str, mode: str, handle: Any, **kwargs: Any) -> None:
        self._handle = handle
        self._reads = _Reads(fs, handle)
        kwargs["size"] = handle.ref.length if mode == "rb" else None
        super().__init__(fs, path, mode, **kwargs)

    async def _fetch_range(self, start: int, end: int) -> bytes:
        return await self._reads.read(start, end)

    async def close(self) -> None:
        self._reads.close()
        await super().close()

    async def _initiate_upload(self) -> None:
        pass

    async def _upload_chunk(self, final: bool = False) -> bool:
        try:
            await self._handle.write(self.buffer.getvalue())
        except BaseException:
            await self.discard()
            raise
        if final:
            await self._handle.close()
        return True

    async def discard(self) -> None:
        """Abandons the write, and leaves the file as it was."""
        self.closed = True
        await self._handle.abort()

    async def __aexit__(self, kind: object, *details: object) -> None:
        if kind is not None and self.writable():
            await self.discard()
        await self.close()
