#!/bin/sh
# A wrapper of rustc. A crate's unit tests compile all of it again, and optimising them would take far longer than running them.
case "$*" in
*src/lib.rs*" --test "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
