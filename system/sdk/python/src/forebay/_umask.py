"""Reads the umask of this process."""

import os


def umask() -> int:
    """Returns the umask. On Linux it does so without changing it, which other threads would notice."""
    try:
        with open("/proc/self/status", "rb") as status:
            return next(int(line.split()[1], 8) for line in status if line.startswith(b"Umask:"))
    except (OSError, StopIteration):
        mask = os.umask(0o077)
        os.umask(mask)
        return mask
