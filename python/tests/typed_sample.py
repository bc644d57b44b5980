"""A user's program, as type checkers see it. mypy checks it; it is never run."""

import asyncio
import io
import shutil
from dataclasses import dataclass
from datetime import timedelta
from typing import Optional

import bruit
import bruit.aio
import bruit.projections
import bruit.testing
import bruit.typed
from bruit import EventsLost, Member, MemberDead, MemberJoined


@dataclass
class Payment:
    amount: int


def describe(event: bruit.Event) -> Optional[str]:
    if isinstance(event, bruit.MemberEvent):
        member: Member = event.member
        return f"{member.name} {member.state.value} {member.meta.get('role', '-')}"
    if isinstance(event, EventsLost):
        return str(event.count)
    return None


def sync() -> int:
    key: str = bruit.generate_key()
    with bruit.Node("a", bind="127.0.0.1:0", keys=[key], meta={"role": "db"}, probe_interval=0.5) as node:
        view: int = node.wait_for(3, timeout="5s").view
        node.wait_for(lambda members: len(members.tagged("role=db")) > 1, timeout=timedelta(seconds=5))
        node.meta["role"] = "web"
        node.meta.update(zone="eu", role=None)
        names: list[str] = [member.name for member in node.members()]
        first: Member = node.members()[0]
        some: list[Member] = node.members()[1:]

        @node.on_event(kinds=(MemberJoined, MemberDead))
        def hear(event: bruit.MemberEvent) -> None:
            print(event.member.rtt or 0.0)

        subscription: bruit.Subscription = node.on_event(lambda event: None)
        subscription.cancel()
        hear.cancel()
        for event in node.events(timeout=1.0):
            print(describe(event))
        for joined in node.events(kinds=MemberJoined):
            print(joined.member.name)
        for either in node.events(kinds=(MemberJoined, MemberDead)):
            print(either.member.name)
        changes: bruit.EventStream = node.events()
        restart: list[str] = node.configure(probe_interval=timedelta(seconds=2), transport="tcp", max_members=5, seeds="a")
        print(changes, restart, node.get("probe_interval"))
        owner: Optional[Member] = node.ring({"role": "db"}).owner("user:42")
        ring: bruit.Ring = node.ring()
        moved: list[str] = ring.moved(bruit.Ring([first], "role=db"), ["user:42"])
        print(owner, ring.owners(b"k", 2)[0].is_local, moved)
        workers: bruit.Group[Member] = node.group("role=worker", left=lambda member: print(member.name))
        files: bruit.Group[io.StringIO] = node.group(
            joined=lambda member: io.StringIO(member.name), left=io.StringIO.close, states=["alive"]
        )
        print(workers["a"].address, files["a"].getvalue())
        for reply in node.query(b"x", tags={"role": "db"}):
            print(reply.sender)

        @node.on_message("sum")
        def add(message: bruit.Message) -> bytes:
            return message.data + message.sender.encode()

        @node.on_message
        def default(message: bruit.Message) -> None:
            message.reply(bytearray(b"x")) if message.is_request else None

        every: bruit.Subscription = node.on_message(lambda message: None, topic="*")
        other: bruit.Subscription = node.on_message("x", print)
        for subscription in (add, default, every, other):
            subscription.cancel()
        number: Optional[int] = node.send("b", memoryview(b"x"), topic="x", receipt=True, timeout="1s")
        answer: bytes = node.request("b", b"x", timeout=None).data
        told: int = node.broadcast(b"x")
        reach: bruit.Reach = node.broadcast(b"x", receipt=True, timeout=1)
        print(told, reach.reached, node.settled(timeout=1).alive)

        @node.on_join
        def admit(member: Member) -> bool:
            return member.has("role")

        admit.cancel()

        @node.on_stream("copy")
        def keep(stream: bruit.ByteStream) -> None:
            with stream, open("copy", "wb") as file:
                shutil.copyfileobj(stream, file)

        with node.open_stream("b", "copy", compress=True, timeout="5s") as stream:
            stream.write(b"x")
            lines: list[bytes] = io.BufferedReader(stream).readlines()
            print(lines, stream.peer)
        keep.cancel()
        flags: bruit.Map = node.map("flags").settled(timeout=1)
        flags["dark"] = b"1"
        text: str = flags["dark"].decode() + flags.get("light", b"0").decode()
        flags.put("banner", "soon", ttl="10m").wait("majority", timeout=1)
        with node.lock("nightly", timeout=timedelta(seconds=5)) as lock, node.election("scheduler") as election:
            fence: int = lock.check()
            for state in election.watch():
                print(fence, state.is_me, state.leader)
        with node.election("writer", tags={"role": "db"}, may_lead=lambda me: "tired" not in me.meta) as writer:
            print(writer.is_leader)
        agreed: bruit.AgreedKeys = node.agreed("config").refresh()
        limit: bytes = agreed["limit"]
        version: int = agreed.write({"limit": "200", "x": None}, if_versions={"limit": 7})
        print(limit, version)
        limit = agreed.get("limit", b"1", consistent=True)
        agreed.transact(when=[agreed.version("a") == 3, agreed.value("b") != b"x"], then=[bruit.Put("a", "x"), bruit.Delete("b")])
        print([change.ends_transaction for change in agreed.watch(since=agreed.revision())])

        @node.only_one("job")
        def job(fence: int, what: str) -> bytes:
            return what.encode()

        orders: bruit.EventLog = node.log("orders")
        orders.append_all([("paid", b"17"), ("sent", bytearray(b"17"))]).wait(1, timeout="1s")

        @orders.on_event(topic="paid")
        def bill(event: bruit.LogEvent) -> None:
            print(event.data.decode(), event.created + 1.0)

        bill.cancel()
        typed = bruit.projections.TypedLog(orders, Payment)
        typed.append(Payment(5)).wait()

        def add_up(total: int, event: bruit.LogEvent) -> int:
            return total + event.number

        total: int = bruit.projections.Projection(orders, int, add_up, path="total.json").catch_up(timeout=1).state
        clock = bruit.VectorClock({"a": total})
        print(clock < bruit.VectorClock(), clock.compare(clock) == "equal")
        once: Optional[bytes] = job("x")
        print(once)
        for change in flags.watch("user/"):
            print(change.key, (change.value or b"").decode(), change.version, text)
        with node.set("bans") as bans:
            bans.add("10.0.0.7", ttl=60).wait(2)
            none: None = node.set("probe_interval", 1)
            print("10.0.0.7" in bans, none)
        hits: int = node.counter("hits").value + node.counter("pages")["/"] + node.rate("api", window="1s").add()
        node.map_of("carts", "set")["ann"].add("apple", ttl=60).wait(0)
        mails: Optional[bytes] = node.map_of("users", "map")["ann"].get("mail")
        node.meta.put("load", "0.7", ttl=30)
        for news in node.watch_meta("load", timeout=0):
            load: Optional[str] = news.value
            print(load, mails)
        leader: Optional[bytes] = node.register("leader").value
        print(hits, leader, bool(node.flag("maintenance")))
        for message in node.messages("x", timeout=0):
            print(message.topic, message.epoch, number, answer)
        try:
            return node.join(["10.0.0.1"], timeout=1) + view + len(names) + len(some) + first.port
        except bruit.TimeoutError as error:
            return error.code


async def asynchronous() -> None:
    async with bruit.aio.Node(seeds="10.0.0.1:18946", cluster="demo") as node:
        members: bruit.Members = await node.wait_for(2)
        print(members.local.address)
        async for event in node.aevents(kinds=MemberJoined):
            print(describe(event), event.member.name)

        @node.on_event
        async def hear(event: bruit.Event) -> None:
            await asyncio.sleep(0)

        @node.on_message("sum", concurrency=5)
        async def add(message: bruit.Message) -> bytes:
            return message.data

        @node.on_stream
        async def repeat(stream: bruit.aio.ByteStream) -> None:
            async for line in stream:
                await stream.write(line)

        async with await node.open_stream("b", timeout=1.5) as stream:
            await stream.write(await stream.readexactly(3))

        async def connect(member: Member) -> io.StringIO:
            return io.StringIO(member.name)

        load: Optional[float] = bruit.from_meta(node.local.meta.get("load"), float)
        node.meta.update(load=bruit.to_meta((load or 0) + 0.1), disks=bruit.to_meta(["sda"]))
        shop = bruit.typed.TypedNode(node, Payment)

        @shop.on(Payment)
        async def pay(payment: Payment, message: bruit.Message) -> Payment:
            return payment

        print(await shop.request("a", Payment(2), Payment, timeout=1))
        pool: bruit.aio.Group[io.StringIO] = await node.group("role=db", joined=connect, left=io.StringIO.close)
        caches: bruit.aio.Group[Member] = await node.group("role=cache")
        print(pool["a"].getvalue(), caches["a"].address, node.ring("role=db").owner("k"))
        flags: bruit.aio.Map = await node.map("flags").settled()
        await flags.put("banner", "soon").wait()
        async for change in flags.watch():
            print(change.key, (change.value or b"").decode())
        async with node.lock("nightly", timeout=5) as lock, node.election("scheduler") as election:
            fence: int = lock.fence
            async for state in election.watch():
                print(fence, state.is_me, state.leader)
        agreed: bruit.aio.AgreedKeys = await node.agreed("config").refresh()
        version: int = await agreed.put("k", "v", if_version=0)
        both: bytes = agreed.get("k", b"") + await agreed.get("k", b"", consistent=True)
        print(version, both, await agreed.entry("k", consistent=True))

        @node.only_one("job")
        async def job(fence: int, what: str) -> bytes:
            return what.encode()

        orders: bruit.aio.EventLog = node.log("orders")
        await (await orders.append(b"17", topic="paid")).wait("majority", timeout=1)

        @orders.on_event(reader="billing", own=False)
        async def bill(event: bruit.LogEvent) -> None:
            event.done()

        async for placed in orders.follow("stock"):
            print(placed.data.decode(), placed.created)
        once: Optional[bytes] = await job("x")
        print(once)
        async for message in node.amessages():
            message.fail("not now")
        reply: bruit.Reply = await node.request("b", b"x", topic="sum")
        number: Optional[int] = await node.send("b", reply.data, reliable=True)
        print(number)
        answered: int = await node.join(["a", "b"], timeout=timedelta(seconds=1))
        print(answered)


def mistakes() -> None:
    """Each line has a mistake that mypy has to find. If it finds none, it reports the unused comment."""
    bruit.Node("a", probe_intervall="1s")  # type: ignore[call-arg]
    node = bruit.Node("a", max_members=b"5")  # type: ignore[arg-type]
    node.configure(probe_interval=None)  # type: ignore[arg-type]
    node.map("flags")["weight"] = 5  # type: ignore[assignment]
    node.agreed("config")["limit"] = b"5"  # type: ignore[index]
    for event in node.events(kinds=bruit.Settled):
        print(event.member)  # type: ignore[attr-defined]


def testing() -> None:
    with bruit.testing.cluster(3, profile="local") as nodes:
        node: bruit.Node = nodes[0]
        nodes.add("late").wait_for(4)
        print(node.name, bruit.options()["probe_interval"].doc)
