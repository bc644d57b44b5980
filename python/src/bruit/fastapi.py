"""bruit in a FastAPI or Starlette application: each worker is a member.

    import bruit.fastapi
    from fastapi import FastAPI

    app = FastAPI(lifespan=bruit.fastapi.lifespan(bind="127.0.0.1:0", seeds=bruit.SameMachine("/run/shop")))
    app.mount("/cluster", bruit.fastapi.pages)          # /cluster/members, /cluster/healthz, /cluster/metrics

    @app.get("/names")
    async def names(node: bruit.fastapi.Node):
        return [member.name for member in node.members()]

In Starlette it is the same, and `node(request)` returns the node. Only Starlette has to be installed.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Annotated, Any, Callable, Optional

from starlette.applications import Starlette
from starlette.requests import HTTPConnection, Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route, Router

from bruit import aio
from bruit.errors import BruitError, StateError

__all__ = ["lifespan", "node", "pages", "running"]


@contextlib.asynccontextmanager
async def running(app: Starlette, **options: Any) -> AsyncIterator[aio.Node]:
    """Run a node while the application runs, inside a lifespan of your own. The options are those of `bruit.aio.Node`.

    @contextlib.asynccontextmanager
    async def lifespan(app):
        async with bruit.fastapi.running(app, bind="127.0.0.1:0") as node:
            app.state.flags = await node.map("flags").settled()
            yield
    """
    async with aio.Node(**options) as started:
        app.state.bruit = started
        yield started


def lifespan(**options: Any) -> Callable[[Starlette], contextlib.AbstractAsyncContextManager[None]]:
    """The lifespan of an application that starts and stops a node. The options are those of `bruit.aio.Node`.

    Each worker process runs it, and makes a node of its own. So the node needs a free port, ``bind="127.0.0.1:0"``, and no name.
    """

    @contextlib.asynccontextmanager
    async def run(app: Starlette) -> AsyncIterator[None]:
        async with running(app, **options):
            yield

    return run


def node(connection: HTTPConnection) -> aio.Node:
    """The node of the application that handles this request or WebSocket. FastAPI: ``Depends(bruit.fastapi.node)``.

    `StateError`: the application has none.
    """
    # An application that is mounted in another one has a state of its own, but no lifespan.
    found: Optional[aio.Node] = getattr(connection.app.state, "bruit", None)
    if found is None:
        raise StateError("this application has no node, or has not started: give it the lifespan of bruit.fastapi")
    return found


async def _members(request: Request) -> Response:
    return Response(node(request).members().to_json(), media_type="application/json")


async def _metrics(request: Request) -> Response:
    return PlainTextResponse(node(request).metrics(), media_type="text/plain; version=0.0.4")


async def _healthz(request: Request) -> Response:
    here = node(request)
    if "\nbruit_healthy 1\n" in here.metrics():
        return PlainTextResponse("ok\n")
    try:
        await here.settled(timeout=0)
    except BruitError as error:
        return PlainTextResponse(f"{error}\n", 503)
    return PlainTextResponse("no member answers this node in time\n", 503)


pages = Router([Route("/members", _members), Route("/healthz", _healthz), Route("/metrics", _metrics)])
"""What docs/operations/monitoring.md describes, on the port of the application: ``app.mount("/cluster", bruit.fastapi.pages)``.

Everybody who reaches these pages can read the names, addresses and metadata of all members.
"""

try:
    from fastapi import Depends
except ImportError:
    pass  # Starlette alone
else:
    Node = Annotated[aio.Node, Depends(node)]
    """The type of a parameter that gets the node: ``async def names(node: bruit.fastapi.Node)``."""
    __all__ += ["Node"]
