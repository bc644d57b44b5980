"""FastAPI and Starlette integration: each worker process runs one node.

    import bruit.fastapi
    from fastapi import FastAPI

    app = FastAPI(lifespan=bruit.fastapi.lifespan("/var/lib/shop"))
    app.mount("/cluster", bruit.fastapi.pages)          # /cluster/members, /cluster/healthz, /cluster/metrics

    @app.get("/names")
    async def names(node: bruit.fastapi.Node):
        return [member.name for member in node.members()]

The module requires only Starlette. Without FastAPI, call `node(request)` to get the node.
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
from bruit._workers.settings import Directory
from bruit.errors import BruitError, StateError

__all__ = ["lifespan", "node", "pages", "running"]


@contextlib.asynccontextmanager
async def running(app: Starlette, directory: Optional[Directory] = None, **options: Any) -> AsyncIterator[aio.Node]:
    """Run a node inside your own lifespan function. The arguments are as for `lifespan`.

    Example:

        @contextlib.asynccontextmanager
        async def lifespan(app):
            async with bruit.fastapi.running(app, "/var/lib/shop") as node:
                app.state.flags = await node.map("flags").settled()
                yield
    """
    async with aio.Node(**options) if directory is None else aio.worker(directory, **options) as started:
        app.state.bruit = app.router._bruit_node = started
        yield started


def lifespan(
    directory: Optional[Directory] = None, **options: Any
) -> Callable[[Starlette], contextlib.AbstractAsyncContextManager[None]]:
    """Return a lifespan that starts and stops a node with the application.

    With a `directory`, the arguments are those of `bruit.aio.worker`. Without one they are those of `bruit.aio.Node`. Each
    process creates its own node, so then bind to a free port (``bind="127.0.0.1:0"``) and do not set a name.
    """

    @contextlib.asynccontextmanager
    async def run(app: Starlette) -> AsyncIterator[None]:
        async with running(app, directory, **options):
            yield

    return run


def node(connection: HTTPConnection) -> aio.Node:
    """Return the node of the application that handles this request or WebSocket: ``Depends(bruit.fastapi.node)``.

    A mounted application gets the node of the outermost one. Raises `StateError` if there is none.
    """
    found: Optional[aio.Node] = getattr(connection.app.state, "bruit", None)
    # Starlette runs only the outermost lifespan, and the scope keeps only the outermost router.
    found = found or getattr(connection.scope.get("router"), "_bruit_node", None)
    if found is None:
        raise StateError("no node has started; pass lifespan=bruit.fastapi.lifespan(...) to the outermost application")
    return found


async def _members(request: Request) -> Response:
    return Response(node(request).members().to_json(), media_type="application/json")


async def _metrics(request: Request) -> Response:
    return PlainTextResponse(node(request).metrics(), media_type="text/plain; version=0.0.4")


async def _healthz(request: Request) -> Response:
    here = node(request)
    metrics = here.metrics()
    if "\nbruit_healthy 1\n" in metrics:
        return PlainTextResponse("ok\n")
    try:
        await here.settled(timeout=0)
    except BruitError as error:
        return PlainTextResponse(f"{error}\n", 503)
    checks = [line.split('"')[1] for line in metrics.splitlines() if line.startswith("bruit_problem{") and line.endswith(" 1")]
    return PlainTextResponse(f"failing health checks: {', '.join(checks)}; `bruit health` gives the causes\n", 503)


pages = Router([Route("/members", _members), Route("/healthz", _healthz), Route("/metrics", _metrics)])
"""Membership, health and metrics endpoints on the application's port: ``app.mount("/cluster", bruit.fastapi.pages)``.

Anyone who can reach them can read the names, addresses and metadata of all members. See docs/operations/monitoring.md.
"""

try:
    from fastapi import Depends
except ImportError:
    pass  # Only Starlette is installed.
else:
    Node = Annotated[aio.Node, Depends(node)]
    """A parameter annotation that injects the node: ``async def names(node: bruit.fastapi.Node)``."""
    __all__ += ["Node"]
