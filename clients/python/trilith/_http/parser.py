"""Collects the parts of a response. No other module uses httptools."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    httptools: Any  # Older releases have no annotations.
else:
    import httptools

BODY_BYTES_MAX = 256 << 20  # the limit of a response, and of one line of a stream
# The limit of what may come without a byte of the body: headers, trailers and interim responses.
HEAD_BYTES_MAX = 64 << 10

_NOT_HTTP = "the response is missing, incomplete or not HTTP"


class Parser:
    """The responses of one connection. An invalid response raises ConnectionError, whose message
    quotes nothing, because a proxy could repeat the token."""

    def __init__(self) -> None:
        self._fields: dict[bytes, bytes] = {}  # the headers that are being parsed
        self.on_header = self._fields.__setitem__  # A method in Python would be slower.
        self._parser: Any = httptools.HttpResponseParser(self)
        self.begin()

    def begin(self) -> None:
        """Prepares for the response to a new request."""
        self.status = 0  # 0 until the headers of the final response are complete
        self.headers: dict[bytes, bytes] = {}  # by names in lower case
        self._fields.clear()
        self.is_complete = False
        self.keeps_alive = False  # true if the connection can carry another request afterwards
        self._parts: list[bytes] = []
        self._body_bytes = self._head_bytes = 0
        self._searched_count = 0  # the number of parts that are known to end no line

    def close(self) -> None:
        self._parser = None  # It refers to this object.

    def feed(self, data: bytes) -> None:
        """Parses the next bytes of the connection, which are empty at its end."""
        if (parser := self._parser) is None or not data:
            return self._end()

        self._head_bytes += len(data)
        try:
            parser.feed_data(data)
        except httptools.HttpParserCallbackError as error:
            # The callbacks raise nothing themselves, but a signal handler may run in them.
            raise error.__context__ or error from None
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self.keeps_alive = False
            if not self.is_complete:
                raise ConnectionError(_NOT_HTTP) from None

        if self._head_bytes > HEAD_BYTES_MAX:
            raise ConnectionError(f"the response has more than {HEAD_BYTES_MAX} bytes of headers")
        if self._body_bytes > BODY_BYTES_MAX:
            raise ConnectionError(f"the response has more than {BODY_BYTES_MAX} bytes")

    def _end(self) -> None:
        has_length = b"content-length" in self.headers or b"transfer-encoding" in self.headers
        if self._parser is None or not self.status or has_length:
            raise ConnectionError(_NOT_HTTP)
        self.is_complete, self.keeps_alive = True, False

    def take_body(self) -> bytes:
        body = b"".join(self._parts)
        self._parts, self._body_bytes, self._searched_count = [], 0, 0
        return body

    def take_lines(self, only_first: bool) -> bytes:
        """Returns the complete lines that have not been taken yet, which may be none."""
        if b"\n" not in b"".join(self._parts[self._searched_count :]):
            self._searched_count = len(self._parts)
            return b""
        body = self.take_body()
        end = (body.index if only_first else body.rindex)(b"\n") + 1
        self._parts, self._body_bytes = [body[end:]], len(body) - end
        return body[:end]

    # httptools calls the following methods. They ignore what follows the response.

    def on_message_begin(self) -> None:
        self.keeps_alive = False

    def on_headers_complete(self) -> None:
        if self.status or (parser := self._parser) is None:
            return
        if (status := parser.get_status_code()) >= 200:
            self.status, self.keeps_alive = status, parser.should_keep_alive()
            self.headers = {name.lower(): value for name, value in self._fields.items()}
        self._fields.clear()

    def on_body(self, part: bytes) -> None:
        if not self.is_complete:
            self._parts.append(part)
            self._body_bytes += len(part)
            self._head_bytes = 0

    def on_message_complete(self) -> None:
        self.is_complete = self.status != 0
