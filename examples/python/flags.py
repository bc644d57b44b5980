"""Feature flags in a replicated map. Any worker can change them, and there is no server.

python flags.py 127.0.0.1:7001
python flags.py 127.0.0.1:7002 127.0.0.1:7001

Type "dark=on" to set a flag, "dark=on 60" to set it with a TTL of 60 seconds, and "dark=" to delete it.
"""

import sys
import threading

import bruit


def follow(flags):
    """Print every change, local or remote, until the node stops."""
    for change in flags.watch():
        if change.value is None:
            print(f"{change.key} is gone", flush=True)
        else:
            print(f"{change.key} is {change.value.decode()}, says {change.member}", flush=True)


def change(flags, line):
    """Apply one command of the form "name=value seconds"."""
    name, _, rest = line.partition("=")
    value, _, seconds = rest.partition(" ")
    if value:
        written = flags.put(name, value, ttl=float(seconds) if seconds else None)
    elif name in flags:
        written = flags.delete(name)
    else:
        return
    try:
        # The write is already applied locally and replicates regardless. Waiting only confirms that it has arrived.
        written.wait("all", timeout=5)
    except TimeoutError as error:
        print(error, file=sys.stderr)


def main(bind, *seeds):
    with bruit.join(bind=bind, seeds=seeds) as node:
        flags = node.map("flags")
        print(f"{node.name} at {node.address}, flags: {sorted(flags)}", flush=True)
        threading.Thread(target=follow, args=(flags,)).start()
        for line in sys.stdin:
            change(flags, line.strip())


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])
