"""Remembers the relays to which workers have referred this client, for data that many clients want."""

import hashlib
import os
import secrets
import socket
import time
from collections import OrderedDict
from pathlib import Path

from forebay._proto import Message, pb

PAGE_BYTES = 1 << 20
#: After three referrals and three failed relays, a read stays with the workers of its route.
MAX_DETOURS = 6

_LIFETIME_SECONDS = 30  # of a referral, and of the failure of a relay
_MAX_REFERRALS, _MAX_FAILED = 4096, 8
_SEED = secrets.randbits(63)

_Span = tuple[int, int, str, int]  # an inode, a version, a unit and its index


def _default_machine() -> str:
    """Identifies the running kernel and the network namespace, as Go's package host does."""
    try:
        identity = Path("/proc/sys/kernel/random/boot_id").read_text().strip() + os.readlink("/proc/self/ns/net")
    except OSError:
        return socket.gethostname()
    return hashlib.sha256(identity.encode()).hexdigest()[:16]


def _spans(ref: Message, offset: int) -> list[_Span]:
    """Returns the page, the block and the file that contain offset."""
    units = (("page", offset // PAGE_BYTES), ("block", offset // ref.block_size), ("file", 0))
    return [(ref.inode, ref.version, unit, index) for unit, index in units]


class Relays:
    """The referrals of one client. It belongs to one event loop, so fork() leads to a new one."""

    def __init__(self) -> None:
        self._id = (_SEED ^ os.getpid()) + 1
        self._machine = os.environ.get("FOREBAY_LOCALITY_MACHINE") or _default_machine()
        self._zone = os.environ.get("FOREBAY_LOCALITY_ZONE", "")
        self._referrals: OrderedDict[_Span, tuple[str, float]] = OrderedDict()  # the address, and the expiry
        self._failed: OrderedDict[str, float] = OrderedDict()

    def describe(self) -> Message:
        """Returns the Reader for a request."""
        failed = [address for address, until in self._failed.items() if until > time.monotonic()]
        return pb.Reader(id=self._id, machine=self._machine, zone=self._zone, failed_relays=failed)

    def accept(self, ref: Message, offset: int, relay: Message) -> None:
        """Records the relay that a worker has named for the data at offset."""
        page, block, file = _spans(ref, offset)
        for span in (page, block, file) if relay.local else (page, block):
            self._referrals[span] = (relay.address, time.monotonic() + _LIFETIME_SECONDS)
            self._referrals.move_to_end(span)
        while len(self._referrals) > _MAX_REFERRALS:
            self._referrals.popitem(last=False)

    def find(self, ref: Message, offset: int, short: bool) -> str | None:
        """Returns a relay's address. Relays fetch whole pages, so a short read gets one only for a hot page."""
        if not self._referrals:
            return None
        page, block, file = _spans(ref, offset)
        for span in (page,) if short else (block, file):
            address, until = self._referrals.get(span, ("", 0.0))
            if self._failed.get(address, 0) <= time.monotonic() < until:
                return address
        return None

    def fail(self, address: str) -> None:
        """Records that a relay has failed."""
        self._failed[address] = time.monotonic() + _LIFETIME_SECONDS
        self._failed.move_to_end(address)
        if len(self._failed) > _MAX_FAILED:
            self._failed.popitem(last=False)
