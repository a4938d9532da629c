"""The example worker with a handler that quorate.python-worker-test controls. Usage: QUEUE URL [URL ...]."""

import json
import sys

from worker import Job, Postpone, Worker

WORKER = Worker(sys.argv[1], sys.argv[2:], lease=600, renew_every=0.1)


def reply(order: Job) -> None:
    """Sends the Java program its order back."""
    value = order.value
    body = value | {
        "id": {"$uuid": value["id"]},
        "placed_at": {"$instant": value["placed_at"]},
        "unit_price": {"$decimal": str(value["unit_price"])},
        "status": {"$keyword": value["status"]},
        "stock": {"$map": value["stock"]},
    }
    response = WORKER.request("POST", "/_queues/replies?format=json", json.dumps(body, default=float).encode())
    assert response and response.status == 201, response


def handle(job: Job) -> None:
    print(job.id, job.attempt, flush=True)
    if job.value == "fail":
        raise KeyError("no such customer")
    if job.value == "postpone":
        raise Postpone(3599.5)
    if job.value == "wait":
        sys.stdin.readline()
    elif job.value == "wait until lost":
        job.lost.wait()
    else:
        reply(job)


WORKER.run(handle)
