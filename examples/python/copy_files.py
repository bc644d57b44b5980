"""Copies files of any size to another member over byte streams.

python copy_files.py keep DIRECTORY 127.0.0.1:7001     receives files into a directory, until standard input closes
python copy_files.py send 127.0.0.1:7001 FILE...       sends files to that member
"""

import pathlib
import shutil
import sys
import threading

import bruit


def keep(folder, bind):
    """Receive files. Each appears under its own name only once it is complete."""
    kept = pathlib.Path(folder)

    def take(stream):
        with stream:
            # The name is untrusted input, so use only its last path component.
            target = kept / pathlib.PurePath(stream.read_message(limit=1000).decode()).name
            part = target.with_name(f".{target.name}.part")
            with part.open("wb") as file:
                shutil.copyfileobj(stream, file)
            part.replace(target)
            stream.write_message(b"kept")
            print(f"{target.name} from {stream.peer}", flush=True)

    with bruit.join("keeper", bind=bind) as node:
        # Use one thread per file, so that a slow sender does not block the others.
        node.on_stream("file", lambda stream: threading.Thread(target=take, args=(stream,)).start())
        print(f"keeper at {node.address}", flush=True)
        sys.stdin.read()


def send(keeper, *files):
    with bruit.join(bind="127.0.0.1:0", seeds=[keeper]) as node:
        for path in files:
            # An exception in this block reaches the receiver as an error, so a partial file never looks complete.
            with node.open_stream("keeper", "file", timeout=30) as stream, open(path, "rb") as file:
                stream.write_message(pathlib.PurePath(path).name.encode())
                shutil.copyfileobj(file, stream)
                stream.write_eof()
                print(path, (stream.read_message() or b"lost").decode(), flush=True)


if __name__ == "__main__":
    what = {"keep": keep, "send": send}.get(sys.argv[1] if len(sys.argv) > 1 else "")
    if what is None:
        sys.exit(__doc__)
    what(*sys.argv[2:])
