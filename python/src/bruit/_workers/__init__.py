"""Web server workers. The core implements them, and this package ties them to Python's servers and backends.

`settings` converts the arguments, `node` and `bruit.aio._worker` are the nodes, `registry` shares them with the backends, and
`servers` has the hooks.
"""
