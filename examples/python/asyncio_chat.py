"""A serverless chat. Each line that you type is broadcast to all members; "/ping NAME" sends a request to one.

python asyncio_chat.py ann 127.0.0.1:7001
python asyncio_chat.py bob 127.0.0.1:7002 127.0.0.1:7001
"""

import asyncio
import itertools
import sys
import threading
import time

import bruit
import bruit.aio


async def lines():
    """Yield lines from standard input. A thread reads them, because an event loop cannot watch Windows' console."""
    loop, queue = asyncio.get_running_loop(), asyncio.Queue()

    def read():
        # Unbuffered, so that the thread holds no lock when Ctrl-C ends the program.
        for line in itertools.chain(sys.stdin.buffer.raw, [b""]):
            loop.call_soon_threadsafe(queue.put_nowait, line)

    threading.Thread(target=read, daemon=True).start()
    while line := await queue.get():
        yield line.decode(sys.stdin.encoding).strip()


async def say(node, text):
    """Broadcast a line, and report it if some members have not received it after 5 seconds."""
    try:
        reach = await node.broadcast(text, topic="chat", receipt=True, timeout=5)
        if reach.reached < reach.listed:
            print(f"* {reach.reached} of {reach.listed} have it", flush=True)
    except bruit.BruitError as error:
        print(f"* not sent: {error}", flush=True)


async def ping(node, name):
    """Send a request to one member, and print its reply and the round-trip time."""
    began = time.perf_counter()
    try:
        reply = await node.request(name, b"", topic="ping", timeout=5)
        print(f"* {name} {reply.data.decode()}, {(time.perf_counter() - began) * 1e3:.1f} ms", flush=True)
    except bruit.BruitError as error:
        print(f"* {name}: {error}", flush=True)


async def main(name, bind, *seeds):
    received = 0
    # These are the steps of bruit.aio.join, with the handlers in place before the first event.
    node = bruit.aio.Node(name, edition=2, bind=bind, seeds=seeds)

    @node.on_message("chat")
    def show(message):
        nonlocal received
        received += 1
        print(f"{message.sender}: {message.data.decode()}", flush=True)

    @node.on_message("ping")
    async def answer(message):
        return f"is here and has received {received} messages"

    @node.on_event(kinds=(bruit.MemberJoined, bruit.MemberDead, bruit.MemberLeft))
    def report(event):
        print(f"* {event.member.name} is {event.member.state}", flush=True)

    async with node:
        await node.settled(timeout=10)
        print(f"* {name} at {node.address}", flush=True)
        async for line in lines():
            if line.startswith("/ping "):
                await ping(node, line[len("/ping ") :])
            elif line:
                await say(node, line)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    asyncio.run(main(*sys.argv[1:]))
