"""A web shop whose workers share a cache, a rate limit, presence, WebSockets, a lock, a periodic job and a queue, without Redis.

pip install fastapi uvicorn wsproto gunicorn
uvicorn shop:app --workers 3
gunicorn shop:app --workers 3 --worker-class uvicorn.workers.UvicornWorker      # alternatively

curl http://127.0.0.1:8000/prices/tea
curl -X POST 'http://127.0.0.1:8000/orders/tea?user=ann'

A WebSocket at /live/ann gets the news. Reload the server with SIGHUP, or kill a worker: the prices, the limits and the orders
survive. The workers keep their files in ./shop-state.
"""

import asyncio
import contextlib
import json
import logging
import math
import os
import random

import bruit.fastapi
from bruit.fastapi import Node
from bruit.jobs import every
from fastapi import FastAPI, HTTPException, WebSocket, WebSocketDisconnect


@contextlib.asynccontextmanager
async def lifespan(app):
    async with bruit.fastapi.running(app, "shop-state", quorum_lease="2s") as node:
        app.state.cache = node.cache("shop", copies=2)  # The second copy outlives a killed worker.
        app.state.orders = node.log("orders", keep_time="168h")

        @every(node, "1s")  # Every worker registers the job, and one runs it.
        async def announce_visitors():
            await publish(node, online=sorted({visit.partition("/")[0] for visit in node.set("visits")}))

        billing = asyncio.create_task(bill_orders(node, app.state.orders))
        yield
        billing.cancel()  # Another worker gets its unfinished order.
        with contextlib.suppress(asyncio.CancelledError):
            await billing


app = FastAPI(lifespan=lifespan)


@app.get("/prices/{item}")
async def price(item: str):
    cents = await app.state.cache.get(f"price/{item}")
    if cents is None:
        cents = str(random.randrange(100, 10_000))  # Stands for a slow query.
        await app.state.cache.set(f"price/{item}", cents, ttl=600)
    return {"cents": int(cents)}


@app.post("/orders/{item}")
async def order(item: str, user: str):
    verdict = await app.state.cache.acquire(f"orders/{user}", limit=3, window=600)
    if not verdict.allowed:
        raise HTTPException(429, headers={"Retry-After": str(math.ceil(verdict.retry_after))})
    await app.state.orders.append(f"{item} for {user}")
    return {"remaining": verdict.remaining}


@app.websocket("/live/{user}")
async def live(socket: WebSocket, user: str, node: Node):
    async def forward(news):
        with contextlib.suppress(WebSocketDisconnect, RuntimeError):  # The client or the server has closed the socket.
            await socket.send_json({"worker": os.getpid()})
            async for message in news:
                await socket.send_text(message.data.decode())

    await socket.accept()
    visit = f"{user}/{id(socket)}"
    node.set("visits").add(visit, ephemeral=True)  # It disappears if this worker dies.
    with node.messages("news") as news:
        forwarding = asyncio.create_task(forward(news))
        try:
            async for text in socket.iter_text():
                await publish(node, chat=f"{user}: {text}")
        finally:
            forwarding.cancel()
            node.set("visits").discard(visit)


async def bill_orders(node, orders):
    async for job in orders.consume("billing"):
        try:
            await publish(node, invoice=[await invoice_number(node, job.id), job.data.decode()])
            job.ack()
        except Exception as error:
            logging.warning("order %s will be retried after its ack_timeout: %r", job.id, error)


async def invoice_number(node, order_id):
    """Number the orders consecutively. A queue delivers at least once, so a repeated order gets the same number."""
    invoices = node.agreed("invoices")
    async with node.lock("invoice numbers", timeout=20) as lock:
        number = await invoices.get(order_id, consistent=True)
        if number is None:
            number = str(int(await invoices.get("last", 0, consistent=True)) + 1)
            await invoices.write({"last": number, order_id: number}, while_holding=lock)
    return int(number)


async def publish(node, **news):
    await node.broadcast(json.dumps(news).encode(), topic="news", loopback=True)
