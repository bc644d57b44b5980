"""`make faults`: a black-box fault test in the manner of Jepsen, with real processes and the public API alone.

    __main__   the command line: runs one trial per seed until the time is up
    trial      one cluster from start to finish: fault, heal, recover, check, repeat
    nemesis    the faults, and the schedule that a seed selects
    recovery   waits until a healed cluster works again and its replicas have converged
    cluster    starts, stops and signals members, and records what that may legitimately cost
    machines   network and PID namespaces, and the firewall between them
    disks      file systems that can lose power
    member     the program that each member runs
    workloads  what members do with locks, agreed keys, maps and logs
    clients    what the clients of declared stores do instead
    history    the records that all of them write
    checks/    one guarantee per file, as a pure function of the history

Only the members' code imports bruit, so they can run any build. docs/design/testing.md describes the checks.
"""
