"""`make soak-features`: five processes use every feature under steady churn. Nothing may grow, and no call may time out.

    __main__    the command line and the results file
    controller  starts the cluster, applies the churn and takes samples
    member      the program that each process runs
    workloads   one round of each feature
    verdict     defines "flat", "healthy" and "progress", as pure functions of the history

Process control and the history come from tests/faults. Its checks cover safety, so the workloads here only check that they had an
effect. It needs Linux with glibc 2.33 or later.
"""
