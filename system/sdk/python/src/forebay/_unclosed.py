"""Publishes the files that a program has not closed, as open() does.

A file is published when it is garbage-collected, or else when the program exits. No caller can
receive an error then, so a failure is printed, and changes the exit status.
"""

import asyncio
import atexit
import concurrent.futures
import ctypes
import functools
import gc
import io
import multiprocessing.util
import os
import sys
import threading
import traceback
import types
import warnings
import weakref
from collections.abc import Callable, Iterable
from typing import Any

import fsspec.asyn  # noqa: F401  # Its exit function must be registered first.

_EXIT_STATUS = 120  # Python's own, for output that it cannot flush at exit
_MAX_WRAPPERS = 8  # around one file
_COLLECTOR_WAIT_SECONDS = 30


class _Process:
    """The unfinished writes of this process. A forked child starts without any."""

    def __init__(self) -> None:
        self.files: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
        self.kept: dict[int, tuple[object, ...]] = {}
        self.publishing: set[concurrent.futures.Future[None]] = set()
        self.collector: int | None = None  # the thread in which the garbage collector is running
        self.deferred: list[Callable[[], None]] = []
        self.registered = False
        self.exiting = False
        self.failed = False


_process = _Process()


def _forget_parent() -> None:
    global _process
    _process = _Process()


def _register() -> None:
    if not _process.registered:  # multiprocessing removes the exit functions of a forked child.
        _process.registered = True
        atexit.register(_at_exit)


def track(file: Any) -> None:
    """Has a file that is being written ended at exit."""
    _register()
    _process.files[id(file)] = file


def keep(file: Any, *parts: object) -> None:
    """Keeps the parts of a file from being finalized with it, until release is called."""
    _process.kept[id(file)] = parts


def release(file: Any) -> None:
    _process.kept.pop(id(file), None)


def after_wrappers(finalize: Callable[[], None]) -> None:
    """Runs a finalizer once the wrappers have flushed. The objects of a cycle are finalized in any order."""
    if _process.collector == threading.get_ident():
        _process.deferred.append(finalize)
    else:
        finalize()


def _on_collection(phase: str, details: object) -> None:
    _process.collector = threading.get_ident() if phase == "start" else None
    while phase == "stop" and _process.deferred:
        _process.deferred.pop()()


def publish(file: Any) -> None:
    """Publishes a ForebayFile that its program can no longer close. Any thread may call it."""
    if sys.is_finalizing() or not file.fs.loop.is_running():
        report_loss(file.path, "its event loop has stopped")
        return

    future = asyncio.run_coroutine_threadsafe(_publish(file), file.fs.loop)
    _process.publishing.add(future)
    future.add_done_callback(_process.publishing.discard)

    # The collector may have interrupted the loop itself, or code that holds a lock which the loop
    # needs. What this call does not wait for, the exit does.
    if _running_loop() is not file.fs.loop:
        concurrent.futures.wait([future], _COLLECTOR_WAIT_SECONDS if _in_collection() else None)


async def _publish(file: Any) -> None:
    try:
        await file._handle.write(file.buffer.getvalue())
        await file._handle.close()
    except Exception as e:  # noqa: BLE001  # There is no caller to raise it to.
        report_loss(file.path, e)
        await file._handle.abort()


def _in_collection() -> bool:
    return any(frame.f_code is _on_collection.__code__ for frame, _ in traceback.walk_stack(None))


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _program_failed() -> bool:
    """Reports whether an uncaught exception is ending the program, whose files may be incomplete."""
    return hasattr(sys, "last_exc") and not hasattr(sys, "ps1")


def report_loss(path: str, reason: object) -> None:
    """Prints why an unclosed file was not written, and makes the program's exit a failure."""
    _process.failed = True
    print(f"forebay: {path} was never closed, and cannot be written: {reason}", file=sys.stderr, flush=True)
    if sys.is_finalizing():
        os._exit(_EXIT_STATUS)
    if _process.exiting:
        _fail_exit()


def _at_exit() -> None:
    """Ends the open writes. It precedes the exit function of fsspec, which stops the event loop."""
    if _process.exiting:
        return
    _process.exiting = True

    files = [file for file in _process.files.values() if file._handle.pending]
    for file in files:
        if _program_failed() or not file.autocommit:
            file._abandon()
            warnings.warn(f"discarding the write of {file.path}, which the program left unfinished", stacklevel=1)
        else:
            file._prepare_for_exit()

    unclosed = [file for file in files if not file.closed]
    wrappers = _wrappers(unclosed)
    for wrapper in wrappers:
        try:
            if hasattr(type(wrapper), "close"):
                wrapper.close()
            else:  # Unlike a call of __del__, this keeps the interpreter from running it again.
                ctypes.pythonapi.PyObject_CallFinalizer(ctypes.py_object(wrapper))
        except Exception as e:  # noqa: BLE001  # There is no caller to raise it to.
            _discard_wrapped(wrapper, unclosed, e)

    for wrapper in wrappers:
        if isinstance(wrapper, io.IOBase):  # Its own error would be ignored in a finalizer.
            vars(wrapper)["write"] = functools.partial(_report_late_write, unclosed)

    for file in files:
        file._end_unclosed()
    concurrent.futures.wait(_process.publishing.copy())
    if _process.failed:
        _fail_exit()


def _report_late_write(files: list[Any], data: object) -> None:
    report_loss(" or ".join(file.path for file in files), "it got more data after the program's exit had ended it")
    raise ValueError("I/O operation on closed file")


def _discard_wrapped(wrapper: object, files: list[Any], error: Exception) -> None:
    """Discards the files of a wrapper that could not finish them."""
    wrapped = [file for file in files if any(one is wrapper for one in _wrappers([file]))]
    for file in wrapped:
        file._abandon()
    report_loss(", ".join(file.path for file in wrapped) or repr(wrapper), error)


def _wrappers(files: list[Any]) -> list[Any]:
    """Returns the objects around files that the interpreter would close too late, from the outermost.

    They hold the end of the data, as a text buffer, a compressor or a ZipFile does.
    """
    found: list[Any] = []
    for _ in range(_MAX_WRAPPERS):
        if not files:
            break
        owners = _owners(files)
        found = owners + found
        files = [owner for owner in owners if isinstance(owner, io.IOBase)]
    return list({id(wrapper): wrapper for wrapper in found}.values())


def _owners(files: list[Any]) -> list[Any]:
    """Returns the objects that have one of the files as an attribute, and that close themselves."""
    referrers = gc.get_referrers(*files)
    dicts = {id(one): one for one in referrers if type(one) is dict}
    indirect = _self_closing(gc.get_referrers(*dicts.values()))
    return _self_closing(referrers) + [one for one in indirect if id(getattr(one, "__dict__", None)) in dicts]


def _self_closing(objects: Iterable[Any]) -> list[Any]:
    suspended = (types.GeneratorType, types.CoroutineType)
    finalized = [one for one in objects if hasattr(type(one), "__del__") and not isinstance(one, suspended)]
    return [one for one in finalized if hasattr(type(one), "close") or isinstance(type(one).__del__, types.FunctionType)]


class _FailingStream:
    """A standard stream whose last flush fails."""

    def __init__(self, stream: Any) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            raise OSError("a file was not written")


def _fail_exit() -> None:
    """Changes the exit status. To call os._exit now would skip the rest of the program's cleanup."""
    if multiprocessing.parent_process():
        multiprocessing.util.Finalize(None, os._exit, (_EXIT_STATUS,), exitpriority=-sys.maxsize)
    if not isinstance(sys.stderr, _FailingStream):
        sys.stderr = _FailingStream(sys.stderr)


os.register_at_fork(after_in_child=_forget_parent)
gc.callbacks.append(_on_collection)
_register()
