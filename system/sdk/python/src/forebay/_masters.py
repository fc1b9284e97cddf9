"""Sends operations to the leader, and makes each mutation take effect exactly once."""

import asyncio
import random
import secrets
import socket
import time
from collections.abc import Iterable, Sequence

from forebay._errors import TRANSIENT, ForebayError, from_proto, make_error
from forebay._proto import Message, pb
from forebay._transport import Transport

#: Operations that may make an object store copy or delete a whole tree get this long.
SLOW_SECONDS = 3600.0


class Retry:
    """Paces the attempts of one operation, for a limited time after its first failure."""

    def __init__(self, seconds: float) -> None:
        self._seconds, self._deadline, self._delay = seconds, 0.0, 0.005

    async def wait(self, error: ForebayError) -> None:
        """Waits before the next attempt, or raises ConnectionError."""
        self._deadline = self._deadline or time.monotonic() + self._seconds
        if time.monotonic() > self._deadline:
            detail = f"gave up after {self._seconds:g} s; the last error was: {error.strerror}"
            raise make_error("DEADLINE_EXCEEDED", detail, error.filename) from None
        await asyncio.sleep(self._delay * (0.5 + random.SystemRandom().random()))
        self._delay = min(2 * self._delay, 0.25)


class Session:
    """Numbers mutations, so that the leader recognizes a retry."""

    def __init__(self, id: int) -> None:
        self.id, self.last = id, 0
        self.unfinished: set[int] = set()

    @property
    def acked_below(self) -> int:
        return min(self.unfinished, default=self.last + 1)


class Masters:
    """The client's side of the Metadata service. It belongs to one event loop."""

    def __init__(self, transport: Transport, addresses: Sequence[str], identity: Message, timeout: float) -> None:
        self.transport, self.timeout = transport, timeout
        self._addresses, self._identity = list(addresses), identity
        self._leader, self._cursor = self._addresses[0], 0
        self._cluster = None
        self._session: Session | None = None
        self._opening = asyncio.Lock()

    async def _attempt(self, operations: Iterable[Message], session: Session | None, timeout: float) -> list[Message]:
        batch = pb.OperationBatch(
            operations=operations, identity=self._identity, cluster=self._cluster, timeout_ns=int(timeout * 1e9)
        )
        if session:
            batch.session, batch.acked_below = session.id, session.acked_below
        address = self._leader
        try:
            response = await self.transport.unary(address, "Metadata/Execute", batch, pb.ResultBatch, timeout)
            if response.HasField("error"):
                raise from_proto(response.error)
        except ForebayError as e:
            if e.kind in ("NOT_LEADER", "UNAVAILABLE") and address == self._leader:
                self._failed(e.leader)
            raise
        if response.HasField("cluster") and response.cluster != self._cluster:
            self._cluster = response.cluster
            self.transport.cluster = f"{response.cluster.id:x}/{response.cluster.generation:x}"
        return list(response.results)

    def _failed(self, hint: str) -> None:
        if hint and hint != self._leader:
            if hint not in self._addresses and len(self._addresses) < 32:
                self._addresses.append(hint)
            self._leader = hint
        else:
            self._cursor = (self._cursor + 1) % len(self._addresses)
            self._leader = self._addresses[self._cursor]

    async def read_many(self, operations: Sequence[Message]) -> list[Message | ForebayError]:
        """Executes up to 4,096 reads, and returns the result or the error of each."""
        results: list[Message | ForebayError] = [None] * len(operations)
        pending, retry = list(range(len(operations))), Retry(self.timeout)
        while pending:
            try:
                replies = await self._attempt((operations[i] for i in pending), None, self.timeout)
            except ForebayError as e:
                if e.kind not in TRANSIENT:
                    raise
                await retry.wait(e)
                continue
            for i, reply in zip(pending, replies, strict=True):
                results[i] = from_proto(reply.error) if reply.HasField("error") else reply
            pending = [i for i in pending if getattr(results[i], "kind", "") in TRANSIENT]
            if pending:
                await retry.wait(results[pending[0]])
        return results

    async def read(self, **operation: Message) -> Message:
        """Executes one operation that needs no session."""
        [result] = await self.read_many([pb.Operation(**operation)])
        if isinstance(result, ForebayError):
            raise result
        return result

    async def session(self) -> Session:
        """Returns the current session, and opens one if necessary."""
        async with self._opening:
            if self._session is None:
                request = pb.OpenSession(client=f"python on {socket.gethostname()}", nonce=secrets.randbits(64))
                self._session = Session((await self.read(open_session=request)).session)
            return self._session

    async def keep_alive(self, session: Session) -> None:
        """Renews a session until this task is canceled. Only a session with open writes needs that."""
        while True:
            await asyncio.sleep(10)
            try:
                await self._attempt([pb.Operation(keep_alive=pb.KeepAlive())], session, self.timeout)
            except ForebayError:
                pass  # The write reports an expired session.

    async def mutate(self, *, slow: bool = False, **operation: Message) -> Message:
        """Executes a mutation exactly once, or raises an error that says that its outcome is unknown."""
        retry, attempted = Retry(self.timeout), False
        while True:
            session = await self.session()
            session.last += 1
            numbered = pb.Operation(sequence=session.last, **operation)
            session.unfinished.add(numbered.sequence)
            try:
                while True:
                    try:
                        [result] = await self._attempt([numbered], session, SLOW_SECONDS if slow else self.timeout)
                        if not result.HasField("error"):
                            return result
                        raise from_proto(result.error)
                    except ForebayError as e:
                        if e.kind not in TRANSIENT:
                            raise
                        attempted = attempted or e.kind != "RESOURCE_EXHAUSTED"
                        await retry.wait(e)
            except ForebayError as e:
                if e.kind == "SESSION_EXPIRED" and self._session is session:
                    self._session = None
                if e.kind == "SESSION_EXPIRED" and not attempted:
                    await retry.wait(e)
                    continue
                if e.kind in ("SESSION_EXPIRED", "DEADLINE_EXCEEDED"):
                    raise make_error(e.kind, f"the outcome is unknown: {e.strerror}", e.filename) from None
                raise
            finally:
                session.unfinished.discard(numbered.sequence)
