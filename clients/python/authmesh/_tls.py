"""TLS in memory, where no call of OpenSSL waits for the network, so that a fork or an exit can wait for each call."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from ._errors import SetupError
from ._exit import delay_exit
from ._forks import delay_forks

_RECEIVE_BYTES = 1 << 16

_T = TypeVar("_T")


class _EndOfStream(ConnectionError):
    """The peer has closed the connection."""


class TlsSession:
    """The client's side of one TLS connection. `send` and `receive` move the encrypted bytes."""

    def __init__(
        self,
        context: ssl.SSLContext | None,
        hostname: str,
        send: Callable[[bytes], None],
        receive: Callable[[int], bytes],
    ) -> None:
        """Completes the handshake. Raises `SetupError` if the peer is not trusted, or does not speak TLS."""
        self._send, self._receive = send, receive
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        with delay_forks(), delay_exit():
            context = context or ssl.create_default_context()
            self._ssl = context.wrap_bio(self._incoming, self._outgoing, server_hostname=hostname)

        try:
            self._complete(self._ssl.do_handshake)
        except ssl.SSLError as error:
            with suppress(OSError):
                # The alert tells the node why the handshake has failed.
                self._flush()
            problem = getattr(error, "verify_message", None) or error.reason
            raise SetupError(f"TLS failed ({problem}): check the scheme of the address, and ssl_context") from error

    def write(self, data: bytes) -> None:
        # A buffer in memory takes all of the data at once.
        self._complete(lambda: self._ssl.write(data))

    def read(self, max_bytes: int) -> bytes:
        """Empty at the end of the stream."""
        try:
            return self._complete(lambda: self._ssl.read(max_bytes))
        except _EndOfStream:
            return b""

    def _complete(self, call: Callable[[], _T]) -> _T:
        """Repeats a call of OpenSSL until it has the data that it needs."""
        while True:
            try:
                with delay_forks(), delay_exit():
                    result = call()
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLZeroReturnError:
                break
            else:
                self._flush()
                return result

            self._flush()
            if not (data := self._receive(_RECEIVE_BYTES)):
                break
            self._incoming.write(data)
        raise _EndOfStream("the connection broke")

    def _flush(self) -> None:
        if data := self._outgoing.read():
            self._send(data)
