"""Sends the reads in dataset snapshots to a worker, so that the leader gets no request per file."""

import asyncio
import random
import re
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from forebay._errors import TRANSIENT, ForebayError, from_proto, make_error
from forebay._masters import Masters, Retry
from forebay._proto import Message, pb

_ROOT = re.compile(r"(?=(/\.snapshot/[^/]+))")
_MAX_GRANTS, _MAX_WORKERS, _OPERATIONS_AT_ONCE = 1024, 8, 256
_SYNC_NEVER = -1

Outcome = Message | ForebayError


@dataclass
class _Grant:
    message: Message
    expires: float  # the end of its lease


def _request_of(operation: Message) -> Message:
    """Returns the part of an operation that has its path, if it has one."""
    if operation.HasField("route_read"):
        return operation.route_read.file.snapshot
    return getattr(operation, operation.WhichOneof("kind"))


class Namespace:
    """Executes reads at the leader, or in their dataset snapshot. It belongs to one event loop."""

    def __init__(self, masters: Masters) -> None:
        self._masters = masters
        self._grants: dict[str, _Grant] = {}  # by DIR/.snapshot/NAME
        self._asking = asyncio.Lock()
        self._workers: list[str] = []  # the first one resolves, and so has the manifest in memory

    async def read(self, **operation: Message) -> Message:
        """Executes one read."""
        [result] = await self.read_many([pb.Operation(**operation)])
        if isinstance(result, ForebayError):
            raise result
        return result

    async def read_many(self, operations: Sequence[Message]) -> list[Outcome]:
        """Executes up to 4,096 reads, and returns the result or the error of each."""
        try:
            return await self._read_many(operations)
        except ForebayError as e:
            if e.kind != "UNAUTHENTICATED" or not self._grants:
                raise
        self._grants.clear()  # A token has expired, or its key is gone.
        return await self._read_many(operations)

    async def _read_many(self, operations: Sequence[Message]) -> list[Outcome]:
        grants: dict[str, Message] = {}
        groups: dict[str, list[int]] = defaultdict(list)
        for i, operation in enumerate(operations):
            groups[await self._root_of(_request_of(operation).path, grants)].append(i)

        results: dict[int, Outcome] = {}
        for root, indexes in groups.items():
            some = [operations[i] for i in indexes]
            outcomes = await (self._at_worker(grants[root], some) if root else self._at_leader(some))
            results.update(zip(indexes, outcomes, strict=True))
        return [results[i] for i in range(len(operations))]

    async def _root_of(self, path: str, grants: dict[str, Message]) -> str:
        """Returns the snapshot that contains path, or "". It adds the grants that it looks up to grants."""
        for match in _ROOT.finditer(path):
            root = path[: match.end(1)]
            if root not in grants:
                grants[root] = await self._grant(root)
            if grants[root] is not None:
                return root
        return ""

    async def _grant(self, root: str) -> Message:
        """Returns the grant for root, or None if the leader gives none."""
        async with self._asking:
            held = self._grants.get(root)
            if held is not None and time.monotonic() < held.expires:
                return held.message
            return await self._ask(root)

    async def _ask(self, root: str) -> Message:
        request, asked = pb.GetStatus(path=root, sync_override=True, sync_interval=_SYNC_NEVER), time.monotonic()
        [result] = await self._masters.read_many([pb.Operation(get_status=request, no_follow=True)])
        self._grants.pop(root, None)
        if isinstance(result, ForebayError) or not result.HasField("snapshot_grant"):
            return None

        if len(self._grants) >= _MAX_GRANTS:
            del self._grants[next(iter(self._grants))]
        self._grants[root] = _Grant(result.snapshot_grant, asked + result.snapshot_grant.lease_ns / 1e9)
        return result.snapshot_grant

    async def _at_leader(self, operations: Sequence[Message]) -> list[Outcome]:
        for operation in operations:
            if path := operation.route_read.file.snapshot.path:
                raise make_error("STALE", "its dataset snapshot has been removed, or you may no longer read it", path)

        results = await self._masters.read_many(operations)
        for i, result in enumerate(results):
            if not isinstance(result, ForebayError) and result.HasField("snapshot_grant"):
                results[i] = await self._follow(operations[i], result)
        return results

    async def _follow(self, operation: Message, referral: Message) -> Outcome:
        """Executes an operation that a symbolic link has led into a snapshot."""
        moved = pb.Operation.FromString(operation.SerializeToString())
        _request_of(moved).path = referral.resolved.path or _request_of(operation).path
        [result] = await self._at_worker(referral.snapshot_grant, [moved])
        if not isinstance(result, ForebayError) and referral.HasField("resolved") and not result.HasField("resolved"):
            result.resolved.CopyFrom(referral.resolved)
        return result

    async def _at_worker(self, grant: Message, operations: Sequence[Message]) -> list[Outcome]:
        results: list[Outcome] = []
        while len(results) < len(operations):
            rest = operations[len(results) : len(results) + _OPERATIONS_AT_ONCE]
            response = await self._resolve(pb.ResolveRequest(grant=grant, operations=rest))
            results += [from_proto(one.error) if one.HasField("error") else one for one in response.results]
        return results

    async def _resolve(self, request: Message) -> Message:
        timeout = self._masters.timeout
        retry = Retry(timeout)
        while True:
            address = ""
            try:
                address = await self._worker()
                return await self._masters.transport.unary(
                    address, "DatasetSnapshots/Resolve", request, pb.ResolveResponse, timeout
                )
            except ForebayError as e:
                if e.kind not in TRANSIENT:
                    raise
                if address in self._workers and not e.retry_after:
                    self._workers.remove(address)
                await retry.wait(e)

    async def _worker(self) -> str:
        if not self._workers:
            result = await self._masters.read(list_workers=pb.ListWorkers(placement=True))
            live = [worker.address for worker in pb.Placement.FromString(result.placement).workers]
            self._workers = random.SystemRandom().sample(live, min(len(live), _MAX_WORKERS))
        if not self._workers:
            raise make_error("UNAVAILABLE", "the cluster has no live worker: start one")
        return self._workers[0]
