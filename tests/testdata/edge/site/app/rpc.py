"""A gRPC server whose messages are plain bytes. Like many, it allows 100 streams on a connection."""

import asyncio

import grpc


async def echo(request, _context):
    return request


async def flood(request, _context):
    """Sends messages of the requested size for as long as they are taken."""
    while True:
        yield bytes(int(request))


async def chat(requests, _context):
    async for request in requests:
        yield request


async def refuse(_request, context):
    await context.abort(grpc.StatusCode.NOT_FOUND, "no such thing", (("reason", "sold"),))


async def main():
    methods = {
        "Echo": grpc.unary_unary_rpc_method_handler(echo),
        "Flood": grpc.unary_stream_rpc_method_handler(flood),
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
        "Refuse": grpc.unary_unary_rpc_method_handler(refuse),
    }
    handlers = [grpc.method_handlers_generic_handler("Shop", methods)]
    server = grpc.aio.server(handlers=handlers, options=[("grpc.max_concurrent_streams", 100)])
    server.add_insecure_port("0.0.0.0:80")
    await server.start()
    await server.wait_for_termination()


asyncio.run(main())
