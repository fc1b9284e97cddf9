"""Announces the order of an epoch while it is being read."""

import asyncio
import errno
import glob
import sys
from collections.abc import Callable, Iterator, Sequence

from forebay._filesystem import ForebayFileSystem

# The order is announced in steps, so that an epoch of millions of files starts at once. Each step
# announces more files than are read before the next, so the workers' lead keeps growing.
_READ_PER_STEP, _ANNOUNCED_PER_STEP = 256, 8192


def announced[T](fs: ForebayFileSystem, items: Sequence[T], path_of: Callable[[T], str]) -> Iterator[T]:
    """Yields items, and has the cluster prefetch their files in that order."""
    plan, sent = None, 0
    try:
        for i, item in enumerate(items):
            if i % _READ_PER_STEP == 0 and sent < len(items):
                plan = fs.prefetch([path_of(one) for one in items[sent : sent + _ANNOUNCED_PER_STEP]], plan)
                sent += _ANNOUNCED_PER_STEP
            yield item
    except GeneratorExit:
        if plan is not None and not sys.is_finalizing():
            asyncio.run_coroutine_threadsafe(plan.cancel(), fs.loop)  # This may run in the loop's own thread.
        raise


def resolve(files: str | Sequence[str], fs: ForebayFileSystem | None) -> tuple[ForebayFileSystem, list[str]]:
    """Returns the file system and the paths for a directory, a glob pattern or a list of files."""
    first = files if isinstance(files, str) else next(iter(files), "")
    fs = fs or ForebayFileSystem(**ForebayFileSystem._get_kwargs_from_urls(first))
    if not isinstance(files, str):
        return fs, list(files)
    found = fs.glob(files, detail=True) if glob.has_magic(files) and not fs.exists(files) else fs.find(files, detail=True)
    paths = sorted(path for path, info in found.items() if info["type"] == "file")
    if not paths:
        raise FileNotFoundError(errno.ENOENT, "no file matches", files)
    return fs, paths
