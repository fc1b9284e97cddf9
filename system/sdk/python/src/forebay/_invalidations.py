"""Implements invalidate_cache. The client caches no metadata, but the master caches the under stores'."""

import posixpath
import time
from collections.abc import Iterator

_MAX_PATHS = 4096  # Beyond this, everything counts as invalidated.


def _upwards(path: str) -> Iterator[str]:
    yield path
    while path != "/":
        path = posixpath.dirname(path)
        yield path


class Invalidations:
    """Records when paths were invalidated, so that requests can refuse older metadata."""

    def __init__(self) -> None:
        self._trees: dict[str, int] = {}
        self._ancestors: dict[str, int] = {}

    def add(self, path: str) -> None:
        """Invalidates a tree, and the listings of the directories above it."""
        if len(self._ancestors) >= _MAX_PATHS:
            self._trees, self._ancestors, path = {"/": time.monotonic_ns()}, {}, "/"
        self._trees[path] = now = time.monotonic_ns()
        self._ancestors.update(dict.fromkeys(_upwards(path), now))

    def limits(self, path: str) -> dict[str, int]:
        """Returns the fields of a request for a path. A link may lead into any invalidated tree."""
        return {"max_age_ns": self._max_age_ns(path), "linked_max_age_ns": self._max_age_ns("/")}

    def _max_age_ns(self, path: str) -> int:
        """Returns the time since a path was last invalidated, or 0 if it never was."""
        if not self._trees:
            return 0
        last = max(self._ancestors.get(path, 0), *(self._trees.get(one, 0) for one in _upwards(path)))
        return last and max(time.monotonic_ns() - last, 1)
