"""The command-line tool: ``python -m bruit members``. docs/reference/cli.md describes it."""

import signal
import sys

from bruit import _native


def main() -> int:
    """Runs the command in ``sys.argv``, and returns its exit code."""
    # Python's own handler would wait until the command has ended.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    return _native.run_tool(sys.argv[1:])


if __name__ == "__main__":
    sys.exit(main())
