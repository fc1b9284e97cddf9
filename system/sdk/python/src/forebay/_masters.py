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


class RetryBudget:
    """Limits the retries of all of a client's operations while no master serves it."""

    BURST, PER_SECOND = 16.0, 1.0

    def __init__(self) -> None:
        self._outage, self._tokens, self._updated = False, 0.0, 0.0

    def record(self, served: bool) -> None:
        """Records whether a leader has responded to an attempt."""
        if not served and not self._outage:
            self._tokens, self._updated = self.BURST, time.monotonic()
        self._outage = not served

    def take(self) -> bool:
        """Reports whether a retry may be sent now, and if so counts it."""
        if not self._outage:
            return True
        now = time.monotonic()
        self._tokens = min(self._tokens + (now - self._updated) * self.PER_SECOND, self.BURST)
        self._updated = now
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True


class Retry:
    """Paces the attempts of one operation, for a limited time after its first failure.

    The Go and Java clients have the same values, which are in seconds.
    """

    BASE, MAX = 0.01, 3.0
    #: Caps the pause that a server can ask for.
    MAX_ASKED = 10.0

    def __init__(self, seconds: float, budget: RetryBudget | None = None) -> None:
        self._seconds, self._budget = seconds, budget
        self._deadline, self._backoff, self._redirected = 0.0, self.BASE, False

    async def wait(self, error: ForebayError) -> None:
        """Waits before the next attempt, or raises ConnectionError."""
        self._deadline = self._deadline or time.monotonic() + self._seconds
        self._redirected = not self._redirected and bool(error.leader)
        while not self._redirected:
            left = self._deadline - time.monotonic()
            if left <= 0:
                detail = f"gave up after {self._seconds:g} s; the last error was: {error.strerror}"
                raise make_error("DEADLINE_EXCEEDED", detail, error.filename) from None
            least = max(self._backoff / 2, min(error.retry_after, self.MAX_ASKED))
            self._backoff = min(2 * self._backoff, self.MAX)
            await asyncio.sleep(min(least * (1 + random.SystemRandom().random()), left))
            if self._budget is None or self._budget.take():
                return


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
        self._configured, self._identity = list(addresses), identity
        self._addresses, self._masters_version = self._configured, 0
        self._leader, self._cursor = self._addresses[0], 0
        self._cluster = None
        self._budget = RetryBudget()
        self._session: Session | None = None
        self._opening = asyncio.Lock()

    async def _attempt(self, operations: Iterable[Message], session: Session | None, timeout: float) -> list[Message]:
        batch = pb.OperationBatch(
            operations=operations, identity=self._identity, cluster=self._cluster, timeout_ns=int(timeout * 1e9),
            masters_version=self._masters_version,
        )  # fmt: skip
        if session:
            batch.session, batch.acked_below = session.id, session.acked_below
        address = self._leader
        try:
            response = await self.transport.unary(address, "Metadata/Execute", batch, pb.ResultBatch, timeout)
            if response.HasField("error"):
                raise from_proto(response.error)
        except ForebayError as e:
            unserved = e.kind in ("NOT_LEADER", "UNAVAILABLE")
            self._budget.record(not unserved)
            if unserved and address == self._leader:
                self._failed(e.leader)
            raise
        self._budget.record(True)
        if response.HasField("cluster") and response.cluster != self._cluster:
            self._cluster = response.cluster
            self.transport.cluster = f"{response.cluster.id:x}/{response.cluster.generation:x}"
        if response.HasField("masters"):
            # The leader is first in the list. Keep the address at which it was reached.
            self._addresses = list(dict.fromkeys([*self._configured, address, *response.masters.addresses[1:]]))
            self._masters_version = response.masters.version
        return list(response.results)

    def _failed(self, hint: str) -> None:
        if hint and hint != self._leader:
            self._leader = hint
        else:
            self._cursor = (self._cursor + 1) % len(self._addresses)
            self._leader = self._addresses[self._cursor]

    async def read_many(self, operations: Sequence[Message]) -> list[Message | ForebayError]:
        """Executes up to 4,096 reads, and returns the result or the error of each."""
        results: list[Message | ForebayError] = [None] * len(operations)
        pending, retry = list(range(len(operations))), Retry(self.timeout, self._budget)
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

    async def call(self, method: str, request: Message, response: type) -> Message:
        """Calls a method of another service of the leader. It must be safe to repeat."""
        request.identity.CopyFrom(self._identity)
        retry = Retry(self.timeout, self._budget)
        while True:
            address = self._leader
            try:
                return await self.transport.unary(address, method, request, response, self.timeout)
            except ForebayError as e:
                if e.kind not in TRANSIENT:
                    raise
                if e.kind in ("NOT_LEADER", "UNAVAILABLE") and address == self._leader:
                    self._failed(e.leader)
                await retry.wait(e)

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
        retry, attempted = Retry(self.timeout, self._budget), False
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
