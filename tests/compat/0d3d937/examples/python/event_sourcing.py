"""Accounts whose balances follow from events. Every member has all events, and computes the balances itself.

python event_sourcing.py a 127.0.0.1:7001 a.json
python event_sourcing.py b 127.0.0.1:7002 b.json 127.0.0.1:7001

Type "ann 50" to pay in, "ann -20" to pay out, and "balances" to see them. The file has a snapshot, from which the program goes on
when it is started again.
"""

import sys
from dataclasses import dataclass

import bruit
from bruit.projections import Projection, TypedLog


@dataclass
class Booked:
    account: str
    amount: int


def book(balances, event, accounts):
    """Apply one event. Events of other programs, which this one does not know, change nothing."""
    booked = accounts.value(event)
    if booked is not None:
        balances[booked.account] = balances.get(booked.account, 0) + booked.amount


def main(name, bind, path, *seeds):
    with bruit.Node(name, bind=bind, seeds=seeds) as node:
        node.settled(timeout=10)
        accounts = TypedLog(node.log("accounts"), Booked)
        balances = Projection(accounts.log, dict, lambda state, event: book(state, event, accounts), path=path)
        print(f"{name} at {node.address}, balances: {balances.catch_up(timeout=10).state}", flush=True)
        for line in sys.stdin:
            account, _, amount = line.strip().partition(" ")
            if amount:
                # Two members may pay out at the same time. Whoever must not overdraw needs a lock.
                accounts.append(Booked(account, int(amount))).wait("majority", timeout=10)
            balances.catch_up()
            print(f"balances: {balances.state}", flush=True)
        balances.save()


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
