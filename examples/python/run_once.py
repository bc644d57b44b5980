"""Runs a nightly job on only one of several workers. The others wait for the lock, then find the recorded result.

The lock needs a majority of the workers a, b and c, and all three at the first start. If the worker that is running the job
dies, another one starts it again.

python run_once.py a 127.0.0.1:7001
python run_once.py b 127.0.0.1:7002 127.0.0.1:7001
python run_once.py c 127.0.0.1:7003 127.0.0.1:7001

Type a date to run that day's job.
"""

import sys

import bruit


def report(day, fence):
    """The job. Any store that it writes to must reject a fencing token lower than one it has already seen."""
    return f"report of {day}, number {fence}"


def run_once(node, day):
    """Run the job unless another worker already has. Returns the result and the worker that ran it."""
    done = node.agreed("done")
    with node.lock("nightly", timeout=60) as lock:
        entry = done.entry(day)
        if entry is None:
            result = report(day, lock.fence)
            # Compare-and-swap: raises ChangedError if this worker was paused and another one ran the job meanwhile.
            done.put(day, result, if_version=0)
            entry = done.entry(day)
    return entry.value.decode(), entry.member


def main(name, bind, *seeds):
    with bruit.join(name, bind=bind, seeds=seeds, quorum="a,b,c") as node:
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
