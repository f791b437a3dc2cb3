"""A task that accepts connections, and reads nothing."""

import collections
import socket

server = socket.create_server(("", 80), backlog=4096)
server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
connections = collections.deque(maxlen=8000)
while True:
    connections.append(server.accept())
