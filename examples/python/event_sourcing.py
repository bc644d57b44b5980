"""Event sourcing: every member replicates the log of transactions, and computes the account balances from it.

python event_sourcing.py a 127.0.0.1:7001 a.json
python event_sourcing.py b 127.0.0.1:7002 b.json 127.0.0.1:7001

Type "ann 50" to deposit, "ann -20" to withdraw, and "balances" to list the balances. The JSON file holds a snapshot, from which
the program resumes after a restart.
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
    """Apply one event, ignoring event types that this program does not know."""
    booked = accounts.value(event)
    if booked is not None:
        balances[booked.account] = balances.get(booked.account, 0) + booked.amount


def main(name, bind, path, *seeds):
    with bruit.join(name, bind=bind, seeds=seeds) as node:
        accounts = TypedLog(node.log("accounts"), Booked)
        balances = Projection(accounts.log, dict, lambda state, event: book(state, event, accounts), path=path)
        print(f"{name} at {node.address}, balances: {balances.catch_up(timeout=10).state}", flush=True)
        for line in sys.stdin:
            account, _, amount = line.strip().partition(" ")
            if amount:
                # Two members can withdraw concurrently. To prevent overdrafts, you need a lock.
                accounts.append(Booked(account, int(amount))).wait("majority", timeout=10)
            balances.catch_up()
            print(f"balances: {balances.state}", flush=True)
        balances.save()


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
