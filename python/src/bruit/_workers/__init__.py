"""Web server workers: anonymous, short-lived processes that share a directory.

    slots/N/     a name and a `data_dir`, for the process that holds its file lock     `slots`
    voter/       the machine's Raft voter, run by the process that holds its lock      `voter`
    catalog/     the collections, logs and caches that every worker opens              `catalog`
    addresses/   the running nodes                                                     `SameMachine`
    gate         locked by the one worker that is starting or leaving                  `lifecycle`
    key          the cluster key, unless the application has its own                   `settings`

`node` and `bruit.aio._worker` are the nodes, and `servers` ties them to gunicorn and uvicorn. `command` keeps
cache entries out of the workers that run no server.
"""
