"""A chat on an event log: members that join later see the history, and no line is delivered twice.

python chat_history.py ann 127.0.0.1:7001
python chat_history.py bob 127.0.0.1:7002 127.0.0.1:7001
"""

import asyncio
import sys
import time

import bruit.aio


def show(event):
    """Print a line. Causal ordering ensures that a reply never precedes the line that it answers."""
    if event.missing:
        print("* some lines are missing here", flush=True)
    said = time.strftime("%H:%M", time.localtime(event.created))
    print(f"{event.member}: {event.data.decode()}  ({said})", flush=True)


async def lines():
    """Yield lines from standard input."""
    loop = asyncio.get_running_loop()
    while line := await loop.run_in_executor(None, sys.stdin.readline):
        yield line.strip()


async def main(name, bind, *seeds):
    async with bruit.aio.join(name, bind=bind, seeds=seeds) as node:
        print(f"* {name} at {node.address}", flush=True)
        chat = await node.log("chat").settled(timeout=10)
        # Replays the history, then follows new lines.
        chat.on_event(show)
        async for line in lines():
            await chat.append(line)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    asyncio.run(main(*sys.argv[1:]))
