"""Reads HTTP/1.1 without correcting anything, so that a test sees what a proxy has written. Text is Latin-1."""


def line(stream):
    text = stream.readline()
    if not text.endswith(b"\n"):
        raise EOFError
    return text.decode("latin-1").removesuffix("\r\n")


def fields(stream):
    """Names are in lower case, but for one that shows whether a proxy keeps the case."""
    pairs = (text.partition(":") for text in iter(lambda: line(stream), ""))
    return [(name if name == "X-Case" else name.lower(), value.strip(" \t")) for name, _, value in pairs]


def exactly(stream, length):
    data = stream.read(length)
    if len(data) < length:
        raise EOFError
    return data


def body(stream, headers, ends_with_connection=False):
    """Returns the body and its trailers."""
    headers = dict(headers)
    if "transfer-encoding" in headers:
        data = b""
        while length := int(line(stream).split(";")[0], 16):
            data += exactly(stream, length + 2)[:-2]
        return data, fields(stream)
    if "content-length" in headers:
        return exactly(stream, int(headers["content-length"])), []
    return stream.read() if ends_with_connection else b"", []
