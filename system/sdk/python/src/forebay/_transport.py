"""Connections to the servers, and the credentials for them."""

import asyncio
import codecs
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from grpclib.client import Channel, Stream
from grpclib.config import Configuration
from grpclib.const import Cardinality
from grpclib.exceptions import GRPCError, StreamTerminatedError
from h2.exceptions import ProtocolError

from forebay._errors import DetailsCodec, ForebayError, from_call, make_error
from forebay._proto import Message

_CONNECT_SECONDS = 10
_MAX_TOKEN_BYTES = 1 << 20

# Pings detect a server that has stopped responding within 15 seconds, as in the Go client.
_CONFIG = Configuration(
    http2_stream_window_size=8 << 20,
    http2_connection_window_size=256 << 20,
    _keepalive_time=10,
    _keepalive_timeout=5,
    _http2_max_pings_without_data=0,
    _http2_min_sent_ping_interval_without_data=10,
)


@dataclass(frozen=True)
class Credentials:
    """See ForebayFileSystem for the meaning of the fields."""

    certs: str | None
    token: str | None
    token_file: str | None
    cluster: str | None

    def read(self) -> tuple[bytes, str]:
        """Returns the content of the certificate files, and the token."""
        files = [Path(self.certs, name) for name in ("tls.crt", "ca.crt")] if self.certs else []
        token = _read_token(self.token_file) if self.token_file else self.token or ""
        return b"".join(file.read_bytes() for file in files if file.exists()), token.strip()

    def tls(self, role: str) -> ssl.SSLContext | None:
        """Returns a context that accepts only servers of the cluster with the given role."""
        if not self.certs:
            return None
        context, own = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), Path(self.certs, "tls.crt")
        context.check_hostname, context.minimum_version = False, ssl.TLSVersion.TLSv1_3
        context.set_alpn_protocols(["h2"])
        try:
            context.load_verify_locations(Path(self.certs, "ca.crt"))
            if own.exists():
                context.load_cert_chain(own, Path(self.certs, "tls.key"))
        except OSError as e:
            raise make_error("INVALID_ARGUMENT", f"cannot read the certificates: {e}", self.certs) from None
        prefix = f"spiffe://{self.cluster or _cluster_of(own if own.exists() else Path(self.certs, 'ca.crt'))}/{role}/"

        class Verified(ssl.SSLObject):
            def do_handshake(self) -> None:
                super().do_handshake()
                names: Any = (self.getpeercert() or {}).get("subjectAltName", ())
                uris = [value for kind, value in names if kind == "URI"]
                if len(uris) != 1 or not uris[0].startswith(prefix):
                    raise ssl.SSLCertVerificationError(f"the server is {uris}, not {prefix}*")

        context.sslobject_class = Verified
        return context


def _read_token(path: str) -> str:
    with open(path, "rb") as file:
        token = file.read(_MAX_TOKEN_BYTES).removeprefix(codecs.BOM_UTF8).strip()
        if file.read(1) or not re.fullmatch(rb"[!-~]*", token):
            raise make_error("INVALID_ARGUMENT", "want a small file in UTF-8, with one line that is a token", path)
    return token.decode()


def _cluster_of(certificate: Path) -> str:
    """Returns the cluster that a trusted certificate names. The standard library cannot parse one."""
    first = re.search("-+BEGIN CERTIFICATE-+[^-]+-+END CERTIFICATE-+", certificate.read_text())
    der = ssl.PEM_cert_to_DER_cert(first[0]) if first else b""
    if name := re.search(rb"\x86(?:\x81)?(.)(?=spiffe://)", der, re.DOTALL):  # a URI name, and its length
        return der[name.end() : name.end() + name[1][0]].decode().split("/")[2]
    raise make_error("INVALID_ARGUMENT", "it does not name a cluster: pass cluster=", str(certificate))


class _Channel(Channel):
    calls = 0
    retired = False

    def __del__(self) -> None:
        """Does nothing. Closing a channel that was inherited through fork() would break the parent's."""


class Transport:
    """Keeps one connection to each server. It belongs to one event loop."""

    def __init__(self, credentials: Credentials) -> None:
        self.credentials = credentials
        self.cluster = ""  # the header that names the cluster, once a master has responded
        self._in_use = credentials.read()
        self._channels: dict[tuple[str, str], _Channel] = {}

    def close(self) -> None:
        """Closes each connection once its calls have ended."""
        channels, self._channels = self._channels, {}
        for channel in channels.values():
            channel.retired = True
            if channel.calls == 0:
                channel.close()

    def _channel(self, address: str, role: str) -> _Channel:
        if (address, role) not in self._channels:
            host, _, port = address.rpartition(":")
            if not host or not port.isdigit():
                raise make_error("INVALID_ARGUMENT", f"the address {address!r} is not host:port; a URL without one is forebay:///path")
            if self._in_use[1] and not self.credentials.certs and not re.fullmatch(r"localhost|127\.[\d.]+|\[::1]", host):
                raise make_error("INVALID_ARGUMENT", "a token is never sent unencrypted: pass certs=")
            self._channels[address, role] = _Channel(
                host.strip("[]"), int(port), ssl=self.credentials.tls(role), config=_CONFIG,
                status_details_codec=DetailsCodec(),
            )  # fmt: skip
        return self._channels[address, role]

    @asynccontextmanager
    async def call(
        self, address: str, method: str, request: type, response: type, timeout: float | None = None
    ) -> AsyncIterator[Stream[Message, Message]]:
        """Opens a call to a method such as "Data/Read". All failures become ForebayError."""
        role = "worker" if method.startswith(("Data/", "DatasetSnapshots/")) else "master"
        in_use, channel = self._in_use, self._channel(address, role)
        headers = {"forebay-cluster": self.cluster, "authorization": in_use[1] and f"Bearer {in_use[1]}"}
        channel.calls += 1
        try:
            await asyncio.wait_for(channel.__connect__(), _CONNECT_SECONDS)
            stream: Stream[Message, Message] = channel.request(
                f"/forebay.v1.{method}", Cardinality.STREAM_STREAM, request, response, timeout=timeout,
                metadata={name: value for name, value in headers.items() if value},
            )  # fmt: skip
            async with stream:
                yield stream
        except ForebayError:
            raise
        except (GRPCError, StreamTerminatedError, ProtocolError, OSError) as e:
            error = from_call(e, address)
            if error.kind in ("UNAUTHENTICATED", "UNAVAILABLE") and self._reload() != in_use:
                error = make_error("UNAVAILABLE", "the connection's credentials have been replaced")
            raise error from None
        finally:
            channel.calls -= 1
            if channel.retired and channel.calls == 0:
                channel.close()

    def _reload(self) -> tuple[bytes, str]:
        """Switches to new connections if the credentials have changed, and returns the credentials."""
        if (current := self.credentials.read()) != self._in_use:
            self._in_use = current
            self.close()
        return current

    async def unary(self, address: str, method: str, request: Message, response: type, timeout: float) -> Message:
        """Makes a call with one request and one response."""
        async with self.call(address, method, type(request), response, timeout) as stream:
            await stream.send_message(request, end=True)
            reply = await stream.recv_message()
            await stream.recv_trailing_metadata()
        return reply
