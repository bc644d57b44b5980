"""A job queue without a broker. Every process is a worker, and any of them can add jobs.

python job_queue.py a 127.0.0.1:7001 /tmp/queue-a
python job_queue.py b 127.0.0.1:7002 /tmp/queue-b 127.0.0.1:7001

Type an order and its amount, such as "17 250". One worker bills it, even if you type it twice. A job with an invalid amount
fails three times, and then becomes a dead letter. Jobs and progress survive a restart of all workers.
"""

import sys
import threading

import bruit


def work(orders: bruit.EventLog) -> None:
    for job in orders.consume("billing", "paid", ack_timeout=30, max_attempts=3, dead_letter="failed"):
        try:
            order, amount = job.data.decode().split()
            # After a crash a job can come twice. A real worker passes job.id to the payment service as an idempotency key.
            print(f"* billed {int(amount)} for order {order}", flush=True)
        except ValueError:
            job.retry(after=0.1 * 2**job.attempt)
        else:
            job.ack()


def main(name: str, bind: str, data_dir: str, *seeds: str) -> None:
    with bruit.join(name, bind=bind, data_dir=data_dir, seeds=list(seeds), profile="local") as node:
        orders = node.log("orders")
        orders.on_event(lambda letter: print(f"* gave up on {letter.data!r}", flush=True), topic="failed")
        threading.Thread(target=work, args=[orders], daemon=True).start()
        print(f"* {name} at {node.address}", flush=True)
        for line in filter(None, map(str.strip, sys.stdin)):
            appended = orders.append(line, topic="paid", idempotency_key=line.split()[0])
            appended.wait("majority", timeout=30)
            if appended.is_duplicate:
                print("* that order is already known", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
