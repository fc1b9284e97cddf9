"""Converts the cluster's errors to Python's."""

import errno
from typing import Any

from google.protobuf import any_pb2, empty_pb2
from google.protobuf.unknown_fields import UnknownFieldSet
from grpclib.const import Status
from grpclib.encoding.base import StatusDetailsCodecBase
from grpclib.exceptions import GRPCError

from forebay._proto import Message, pb


class ForebayError(OSError):
    """An error of the cluster.

    Where Python has a more specific exception, such as FileNotFoundError, the error is an instance
    of that too. ``kind`` is the protocol's name for it, such as "QUOTA_EXCEEDED".
    """

    kind = "UNKNOWN"
    leader = ""
    retry_after = 0.0  # the pause that the server has asked for, in seconds

    def __reduce__(self) -> tuple[Any, ...]:  # A DataLoader or Dask sends errors between processes.
        return make_error, (self.kind, self.strerror or str(self), self.filename)


_ERRNO = {
    "NOT_FOUND": errno.ENOENT,
    "ALREADY_EXISTS": errno.EEXIST,
    "NOT_DIRECTORY": errno.ENOTDIR,
    "IS_DIRECTORY": errno.EISDIR,
    "NOT_EMPTY": errno.ENOTEMPTY,
    "INVALID_ARGUMENT": errno.EINVAL,
    "NAME_TOO_LONG": errno.ENAMETOOLONG,
    "PERMISSION_DENIED": errno.EACCES,
    "UNAUTHENTICATED": errno.EACCES,
    "INCOMPLETE": errno.EBUSY,
    "DEADLINE_EXCEEDED": errno.ETIMEDOUT,
    "READ_ONLY": errno.EROFS,
    "CROSS_MOUNT": errno.EXDEV,
    "UNSUPPORTED_FEATURE": errno.ENOTSUP,
    "NO_SPACE": errno.ENOSPC,
    "STALE": errno.ESTALE,
    "QUOTA_EXCEEDED": errno.EDQUOT,
}

# fsspec replaces every TimeoutError with one that has no message, so a timeout is a ConnectionError.
_BUILTINS = {
    errno.ENOENT: FileNotFoundError,
    errno.EEXIST: FileExistsError,
    errno.ENOTDIR: NotADirectoryError,
    errno.EISDIR: IsADirectoryError,
    errno.EACCES: PermissionError,
    errno.ETIMEDOUT: ConnectionError,
}
_CLASSES = {number: type(f"Forebay{base.__name__}", (ForebayError, base), {}) for number, base in _BUILTINS.items()}
# A DataLoader pickles the class of an error, which works only if its module has it by name.
globals().update({cls.__name__: cls for cls in _CLASSES.values()})

#: The kinds after which another attempt, or another server, may succeed.
TRANSIENT = frozenset(
    {"NOT_LEADER", "UNAVAILABLE", "STORE_UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "CANCELED"}
)


def make_error(kind: str, detail: str, path: str | None = None) -> ForebayError:
    """Returns an error of the given kind."""
    number = _ERRNO.get(kind, errno.EIO)
    error: ForebayError = _CLASSES.get(number, ForebayError)(number, detail, path or None)
    error.kind = kind
    return error


def from_proto(message: Message, path: str | None = None) -> ForebayError:
    """Converts an Error message."""
    value = message.DESCRIPTOR.fields_by_name["kind"].enum_type.values_by_number.get(message.kind)
    kind = value.name.removeprefix("ERROR_KIND_") if value else "UNKNOWN"
    detail = message.detail or kind.lower().replace("_", " ")
    error = make_error(kind, f"{message.op}: {detail}" if message.op else detail, path or message.path)
    error.leader, error.retry_after = message.leader, message.retry_after_ns / 1e9
    return error


def from_call(error: Exception, address: str) -> ForebayError:
    """Converts the failure of a call to the server at address."""
    if not isinstance(error, GRPCError):
        return make_error("UNAVAILABLE", f"call {address}: {error or type(error).__name__}")
    if error.details is not None:
        return from_proto(error.details)
    kind = {Status.CANCELLED: "CANCELED", Status.UNIMPLEMENTED: "UNSUPPORTED_FEATURE"}.get(error.status)
    return make_error(kind or error.status.name, f"call {address}: {error.message or error.status.name}")


class DetailsCodec(StatusDetailsCodecBase):
    """Finds the Error message in a google.rpc.Status."""

    _DETAILS_FIELD = 3

    def encode(self, status: Status, message: str | None, details: Any) -> bytes:
        raise NotImplementedError("only servers send a status")

    def decode(self, status: Status, message: str | None, data: bytes) -> Message:
        for field in UnknownFieldSet(empty_pb2.Empty.FromString(data)):
            if field.field_number == self._DETAILS_FIELD:
                return pb.Error.FromString(any_pb2.Any.FromString(field.data).value)
        return None
