"""`make bench-network`: three members on links with delay and loss. docs/design/performance.md has the method.

    __main__   the command line: runs each workload on each link
    workloads  what is timed, and the page size that it is compared with
    cluster    starts the members and sends them commands
    member     the program that each member runs
    items      the data, and its verification
    emulator   the namespaces, and the links between them
    report     the results file and its tables
"""
