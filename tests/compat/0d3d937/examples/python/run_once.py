"""A nightly job that runs once, however many workers are there: the others wait, and see that it is done.

A majority of the workers a, b and c decides, so start at least two of them. If the worker that runs the job dies, another one
begins it again.

python run_once.py a 127.0.0.1:7001
python run_once.py b 127.0.0.1:7002 127.0.0.1:7001
python run_once.py c 127.0.0.1:7003 127.0.0.1:7001

Type a date to run the job of that day.
"""

import sys

import bruit


def report(day, fence):
    """The job. Whatever it writes to must refuse a fence that is lower than one it has seen."""
    return f"report of {day}, number {fence}"


def run_once(node, day):
    """Run the job unless another worker has. Returns its result and the worker that ran it."""
    done = node.agreed("done")
    with node.lock("nightly", timeout=60) as lock:
        # The worker that had the lock before may have written just now.
        entry = done.refresh(timeout=10).entry(day)
        if entry is None:
            result = report(day, lock.fence)
            # If this worker was stopped meanwhile and another one has run the job, this raises a ChangedError.
            done.put(day, result, if_version=0)
            entry = done.refresh(timeout=10).entry(day)
    return entry.value.decode(), entry.member


def main(name, bind, *seeds):
    with bruit.Node(name, bind=bind, seeds=seeds, quorum="a,b,c") as node:
        print(f"{node.name} at {node.address}", flush=True)
        for line in sys.stdin:
            try:
                result, worker = run_once(node, line.strip())
                print(f"{result}, by {worker}", flush=True)
            except bruit.NoQuorumError:
                print("fewer than two workers are there; try again", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
