"""`make bench-network`: three members on links with delay, loss and limited rates. bench/results/servers.md has the method.

    __main__   the command line: runs each workload on each link
    workloads  what is timed
    cluster    starts the members and sends them commands
    member     the program that each member runs
    rivals     its part for etcd and NATS JetStream
    items      the data, and its verification
    emulator   the namespaces, and the links between them
    report     the results file and its tables
"""
