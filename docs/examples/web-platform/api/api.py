"""Counts visits in Redis, echoes WebSocket messages, and stops without losing a request."""

import asyncio
import os
import signal
from pathlib import Path

from aiohttp import WSCloseCode, web
from redis.asyncio import Redis

# Longer than Traefik keeps an idle connection: see stack.yml.
DRAIN_SECONDS = 4

password = Path(os.environ["REDIS_PASSWORD_FILE"]).read_text().strip()
redis = Redis(host="redis", password=password, socket_timeout=10)
routes = web.RouteTableDef()
sockets: set[web.WebSocketResponse] = set()
stopping = asyncio.Event()


def reply(text: str) -> web.Response:
    response = web.Response(text=f"{text}\n")
    if stopping.is_set():
        # The proxy's next connection goes to another task.
        response.force_close()
    return response


@routes.get("/api/version")
async def version(_: web.Request) -> web.Response:
    return reply(os.environ["VERSION"])


@routes.post("/api/visits")
async def visits(_: web.Request) -> web.Response:
    return reply(str(await redis.incr("visits")))


@routes.get("/metrics")
async def metrics(_: web.Request) -> web.Response:
    return reply(f"api_websockets {len(sockets)}")


@routes.get("/api/echo")
async def echo(request: web.Request) -> web.WebSocketResponse:
    socket = web.WebSocketResponse()
    await socket.prepare(request)
    sockets.add(socket)
    try:
        async for message in socket:
            await socket.send_str(message.data)
    finally:
        sockets.discard(socket)
    return socket


async def main() -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    app = web.Application()
    app.add_routes(routes)
    runner = web.AppRunner(app, shutdown_timeout=2)
    await runner.setup()
    await web.TCPSite(runner, port=8000).start()

    await stopping.wait()
    await asyncio.sleep(DRAIN_SECONDS)
    await asyncio.gather(*(socket.close(code=WSCloseCode.GOING_AWAY) for socket in sockets))
    await runner.cleanup()


asyncio.run(main())
