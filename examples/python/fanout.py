"""Service discovery and fan-out: clients find workers by the tag role=worker, given the address of any one member.

python fanout.py work w1 127.0.0.1:7001
python fanout.py work w2 127.0.0.1:7002 127.0.0.1:7001
python fanout.py ask 127.0.0.1:7001              queries every worker's load, and sends a job to the least busy one
python fanout.py tell 127.0.0.1:7001 pause       sends a command to all workers, and prints the result for each
"""

import sys

import bruit

WORKERS = "role=worker"


def work(name, bind, *seeds):
    """Run a worker until standard input closes."""
    jobs = []
    # Register the handlers before the start, because clients ask a worker as soon as they see its tag.
    node = bruit.Node(name, edition=2, bind=bind, seeds=seeds, meta={"role": "worker"})

    @node.on_message("load")
    def load(message):
        return str(len(jobs))

    @node.on_message("job")
    def job(message):
        jobs.append(message.data)
        print(f"{name} does {message.data.decode()}", flush=True)

    @node.on_message("order")
    def order(message):
        print(f"{name} is told to {message.data.decode()}", flush=True)

    with node:
        node.settled(timeout=10)
        print(f"{name} at {node.address}", flush=True)
        sys.stdin.read()


def ask(seed):
    """Query all workers, and send a job to the one with the fewest jobs."""
    with bruit.join(bind="127.0.0.1:0", seeds=[seed]) as node:
        busy = {}
        with node.query(b"", topic="load", tags=WORKERS, timeout=5, relay=1) as answers:
            for reply in answers:
                if reply.error is None:
                    busy[reply.sender] = int(reply.data)
        print(" ".join(f"{name}={count}" for name, count in sorted(busy.items())), flush=True)
        least = min(sorted(busy), key=busy.__getitem__)
        node.send(least, "the dishes", topic="job", reliable=True)


def tell(seed, words):
    """Send a command to all workers. The end of the `with` block delivers the queued messages."""
    with bruit.join(bind="127.0.0.1:0", seeds=[seed]) as node:
        results = node.send_each(words, tag=WORKERS, topic="order", reliable=True)
        for name, sent in sorted(results.items()):
            print(name, "sent" if sent.error is None else sent.error, flush=True)


if __name__ == "__main__":
    what = {"work": work, "ask": ask, "tell": tell}.get(sys.argv[1] if len(sys.argv) > 1 else "")
    if what is None:
        sys.exit(__doc__)
    what(*sys.argv[2:])
