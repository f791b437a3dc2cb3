"""A server of Socket.IO. It keeps its sessions in memory, so all requests of one have to reach the same task."""

import socket

import socketio

server = socketio.Server(async_mode="threading")
server.on("who", lambda _session: socket.gethostname())
site = socketio.WSGIApp(server)
