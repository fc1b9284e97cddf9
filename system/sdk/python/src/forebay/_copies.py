"""Plans the copies of cp, get and put.

fsspec creates their directories with the default mode, and has no hook before it does so. So the
file system expands the arguments by fsspec's rules, creates the directories, and passes on lists.
"""

import os
import posixpath
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from glob import has_magic
from typing import Any

from fsspec.implementations.local import LocalFileSystem, make_path_posix, trailing_sep
from fsspec.utils import other_paths, stringify_path


@dataclass
class Side:
    """The file system of the sources, or that of the targets."""

    normalize: Callable[[Any], Any]
    expand: Callable[..., Awaitable[list[str]]]
    isdir: Callable[[str], Awaitable[bool]]


async def _expand_local(path: Any, **options: Any) -> list[str]:
    return list(LocalFileSystem().expand_path(path, **options))


async def _is_local_directory(path: str) -> bool:
    return os.path.isdir(LocalFileSystem._strip_protocol(path))


LOCAL = Side(make_path_posix, _expand_local, _is_local_directory)


@dataclass
class Copies:
    """The sources and targets of a call, and the source and target of each directory that contains some."""

    sources: list[str]
    targets: list[str]
    directories: set[tuple[str, str]]


async def plan(origin: Side, source: Any, destination: Side, target: Any, recursive: bool, maxdepth: int | None) -> Copies:
    """Expands the arguments of a copy."""
    source, target = stringify_path(source), stringify_path(target)
    single = isinstance(source, str)
    if isinstance(source, list) and isinstance(target, list):
        sources, targets = source, target
    else:
        sources = await origin.expand(origin.normalize(source), recursive=recursive, maxdepth=maxdepth)
        if single and (not recursive or maxdepth is not None):
            sources = [one for one in sources if not (trailing_sep(one) or await origin.isdir(one))]
        if not sources:
            return Copies([], [], set())

        into = isinstance(target, str) and (trailing_sep(target) or await destination.isdir(destination.normalize(target)))
        keeps_name = single and (len(sources) == 1 if has_magic(source) else into and not trailing_sep(source))
        targets = other_paths(sources, destination.normalize(target), exists=keeps_name, flatten=not single)

    # A directory is copied if it is a source, or is at or below the first name that the argument selects.
    pairs = list(zip(map(origin.normalize, sources), map(destination.normalize, targets), strict=False))
    named = {one for one, _ in pairs}
    depth = _selected_depth(origin.normalize(source)) if single else None
    directories: set[tuple[str, str]] = set()
    for pair in pairs:
        while posixpath.basename(pair[0]) == posixpath.basename(pair[1]) != "":
            pair = posixpath.dirname(pair[0]), posixpath.dirname(pair[1])
            if pair in directories or not (pair[0] in named or (depth is not None and len(_names(pair[0])) >= depth)):
                break
            directories.add(pair)
    return Copies(sources, targets, directories)


def _names(path: str) -> list[str]:
    return [name for name in path.split("/") if name]


def _selected_depth(pattern: str) -> int:
    names = _names(pattern)
    return next((depth for depth, name in enumerate(names, 1) if has_magic(name)), len(names))


def private_directories(modes: list[tuple[str, int]], default: int) -> list[tuple[str, int]]:
    """Returns the targets that need less than the default mode, parents first, given the modes of their sources."""
    narrowed: dict[str, int] = {}
    for target, mode in modes:
        narrowed[target] = narrowed.get(target, default) & (mode | 0o700)
    return sorted((target, mode) for target, mode in narrowed.items() if target and mode != default)
