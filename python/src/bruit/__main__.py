"""The CLI: ``python -m bruit members``. See docs/reference/cli.md."""

import signal
import sys

from bruit import _native


def main() -> int:
    """Run the command in ``sys.argv`` and return its exit code."""
    # Python's SIGINT handler would not run until the native command returns.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    return _native.run_tool(sys.argv[1:])


if __name__ == "__main__":
    sys.exit(main())
