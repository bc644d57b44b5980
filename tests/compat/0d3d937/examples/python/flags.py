"""Feature flags that all workers see at once. Any worker can change them, and there is no server.

python flags.py 127.0.0.1:7001
python flags.py 127.0.0.1:7002 127.0.0.1:7001

Type "dark=on" to set a flag, "dark=on 60" to set it for a minute, and "dark=" to delete it.
"""

import sys
import threading

import bruit


def follow(flags):
    """Print each change, whoever made it. This ends when the node stops."""
    for change in flags.watch():
        if change.value is None:
            print(f"{change.key} is gone", flush=True)
        else:
            print(f"{change.key} is {change.value.decode()}, says {change.member}", flush=True)


def change(flags, line):
    """Carry out one line: "name=value seconds"."""
    name, _, rest = line.partition("=")
    value, _, seconds = rest.partition(" ")
    if value:
        written = flags.put(name, value, ttl=float(seconds) if seconds else None)
    elif name in flags:
        written = flags.delete(name)
    else:
        return
    try:
        # This worker has the change already, and the others get it without this call. It tells whether they have.
        written.wait("all", timeout=5)
    except TimeoutError as error:
        print(error, file=sys.stderr)


def main(bind, *seeds):
    with bruit.Node(bind=bind, seeds=seeds) as node:
        # A worker that has just started needs the flags before it does anything.
        flags = node.map("flags").settled(timeout=10)
        print(f"{node.name} at {node.address}, flags: {sorted(flags)}", flush=True)
        threading.Thread(target=follow, args=(flags,)).start()
        for line in sys.stdin:
            change(flags, line.strip())


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])
