"""Copies files of any size to another member, by byte streams.

python copy_files.py keep FOLDER 127.0.0.1:7001        keeps in a folder what it gets, until its standard input ends
python copy_files.py send 127.0.0.1:7001 FILE...       sends files to that member
"""

import pathlib
import shutil
import sys
import threading

import bruit


def keep(folder, bind):
    """Keep each file under its own name. A file appears when it is complete."""
    kept = pathlib.Path(folder)

    def take(stream):
        with stream:
            # A name may come from anywhere. Only its last part counts.
            target = kept / pathlib.PurePath(stream.read_message(limit=1000).decode()).name
            part = target.with_name(f".{target.name}.part")
            with part.open("wb") as file:
                shutil.copyfileobj(stream, file)
            part.replace(target)
            stream.write_message(b"kept")
            print(f"{target.name} from {stream.peer}", flush=True)

    with bruit.Node("keeper", bind=bind) as node:
        # Each file has a thread of its own, so that a slow sender delays nobody.
        node.on_stream("file", lambda stream: threading.Thread(target=take, args=(stream,)).start())
        print(f"keeper at {node.address}", flush=True)
        sys.stdin.read()


def send(keeper, *files):
    with bruit.Node(bind="127.0.0.1:0", seeds=[keeper]) as node:
        node.settled(timeout=10)
        for path in files:
            # An exception in this block reaches the other side as an error, so half a file never looks complete.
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
