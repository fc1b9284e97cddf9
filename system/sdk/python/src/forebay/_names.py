"""Converts between URLs, fsspec's names and the paths of a cluster.

Libraries strip the protocol from a URL, list or join names, and put "forebay://" in front of the
results. Some also collapse repeated slashes. So a name is all that follows "forebay://":

    /dir/file            a path in the file system's cluster
    dir/file             the same, after its slashes were collapsed
    host:port/dir/file   a path in the cluster with that master, or several with commas between
"""

import posixpath
import re
from glob import has_magic

_ADDRESS = r"(?:[\w.-]+|\[[\w:.%]+\]):\d+"
_AUTHORITY = re.compile(rf"{_ADDRESS}(?:,{_ADDRESS})*")


def split(url: str) -> tuple[str, str]:
    """Returns the masters that a URL or name specifies, or "", and its absolute path."""
    name = _without_scheme(url)
    first, _, rest = name.partition("/")
    authority, path = (first, rest) if _AUTHORITY.fullmatch(first) else ("", name)
    return authority, posixpath.normpath("/" + path.lstrip("/"))


def normalize(url: str) -> str:
    """Returns the name for a URL or name."""
    authority, path = split(url)
    if authority:
        return authority + path.rstrip("/")
    top = path.split("/")[1]
    needs_slash = not top or has_magic(top) or _AUTHORITY.fullmatch(top)
    return path if needs_slash or _without_scheme(url).startswith("/") else path[1:]


def _without_scheme(url: str) -> str:
    if url.startswith("forebay://"):
        return url.removeprefix("forebay://")
    if not url.startswith("forebay:/"):
        return url
    name = url.removeprefix("forebay:/")  # Hadoop and pathlib leave one slash.
    return name if _AUTHORITY.fullmatch(name.partition("/")[0]) else "/" + name
