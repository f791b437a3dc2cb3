"""Relays a Unix socket with a round trip of 50 ms: delay.py LISTEN TARGET"""

import asyncio
import sys
import time

ONE_WAY_SECONDS = 0.025


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    on_the_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def deliver() -> None:
        while (piece := await on_the_way.get())[1]:
            await asyncio.sleep(piece[0] - time.monotonic())
            writer.write(piece[1])
            await writer.drain()
        writer.close()

    delivery = asyncio.create_task(deliver())
    data = b"first"
    while data:
        data = await reader.read(1 << 20)
        on_the_way.put_nowait((time.monotonic() + ONE_WAY_SECONDS, data))
    await delivery


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    answers, requests = await asyncio.open_unix_connection(sys.argv[2])
    await asyncio.gather(carry(reader, requests), carry(answers, writer), return_exceptions=True)


async def main() -> None:
    server = await asyncio.start_unix_server(relay, sys.argv[1], limit=1 << 20)
    await server.serve_forever()


asyncio.run(main())
