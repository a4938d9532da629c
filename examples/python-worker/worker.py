"""A worker for a Quorate queue. Usage: worker.py QUEUE URL [URL ...]. Set QUORATE_TOKEN if the cluster needs one."""

import http.client
import json
import logging
import math
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal
from typing import Any
from urllib.parse import quote, unquote, urlencode, urlsplit

log = logging.getLogger("worker")
POLL_SECONDS = 5


@dataclass
class Job:
    id: str  # the same in every attempt, so it can serve as an idempotency key
    attempt: int
    value: Any
    lost: threading.Event  # set if the job was cancelled or its lease may have expired; long handlers should check it


@dataclass
class Postpone(Exception):
    """Raise this to run the job again later, without using an attempt."""

    seconds: float


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


class Worker:
    def __init__(self, queue: str, urls: list[str], lease: int = 30, renew_every: float = 5) -> None:
        self.path = f"/_queues/{quote(queue, safe='')}"
        self.urls, self.url = urls, urls[0]
        self.lease, self.renew_every = lease, renew_every
        self.stopped_at: float | None = None

    def request(self, method: str, path: str, body: bytes = b"", wait: int = 0) -> Response | None:
        """Returns None if the server is unavailable. The next request then goes to another one."""
        url, token = self.url, os.environ.get("QUORATE_TOKEN")
        server = urlsplit(url)
        connect = http.client.HTTPSConnection if server.scheme == "https" else http.client.HTTPConnection
        connection = connect(server.netloc, timeout=wait + self.lease / 3)
        try:
            connection.request(
                method, server.path.rstrip("/") + path, body, {"Authorization": f"Bearer {token}"} if token else {}
            )
            reply = connection.getresponse()
            if reply.status not in (502, 503, 504, 507):
                return Response(reply.status, reply.headers, reply.read())
            log.warning("%s is unavailable: %r", url, reply.read())
        except (OSError, http.client.HTTPException) as error:
            log.warning("%s is unavailable: %r", url, error)
        finally:
            connection.close()
        self.url = self.urls[(self.urls.index(url) + 1) % len(self.urls)]
        return None

    def renew(self, path: str, finished: threading.Event, lost: threading.Event) -> None:
        """A timer sets `lost`, because a worker that is cut off is not told when its lease expires."""

        def start_timer(since: float) -> threading.Timer:
            timer = threading.Timer(since + self.lease - time.monotonic(), lost.set)
            timer.daemon = True
            timer.start()
            return timer

        expiry = start_timer(time.monotonic())
        while not finished.wait(self.renew_every):
            sent = time.monotonic()
            response = self.request("PUT", f"{path}?for={self.lease}")
            if response and response.status == 410:
                lost.set()
                break
            if response and response.status == 200:
                expiry.cancel()
                expiry = start_timer(sent)
            elif response:
                log.error("Failed to renew a lease: %r", response.body)
        expiry.cancel()

    def settle(self, method: str, path: str, body: bytes = b"") -> None:
        """Outlasts an outage. A worker that is stopping gives up after one lease, and the job is redelivered."""
        began = time.monotonic()
        while not (response := self.request(method, path, body)):
            if self.stopped_at and time.monotonic() > max(began, self.stopped_at) + self.lease:
                log.error("Gave up on settling a job.")
                return
            time.sleep(1)
        if response.status != 204:  # after an outage, 410 can also mean that an earlier request got through
            log.warning("Failed to settle a job: %r", response.body)

    def process(self, taken: Response, path: str, handler: Callable[[Job], None]) -> None:
        finished, lost = threading.Event(), threading.Event()
        threading.Thread(target=self.renew, args=(path, finished, lost), daemon=True).start()
        try:
            if taken.status != 200:  # the job cannot be decoded, or JSON cannot express it
                raise ValueError(taken.body.decode(errors="replace"))
            job_id = unquote(taken.headers.get("Job-Id") or taken.headers.get("Job-Ref", ""))
            handler(Job(job_id, int(taken.headers["Attempt"]), json.loads(taken.body, parse_float=Decimal), lost))
        except Postpone as postpone:
            self.settle("POST", f"{path}/release?delay={math.ceil(postpone.seconds)}")
        except Exception:
            log.exception("A job failed.")
            self.settle("POST", f"{path}/retry", traceback.format_exc().encode(errors="replace")[-8192:])
        else:  # a handler that returned because of `lost` has not finished, and the lease may have survived
            self.settle(*(("POST", f"{path}/release") if lost.is_set() else ("DELETE", path)))
        finally:
            finished.set()

    def stop(self, *_: object) -> None:
        self.stopped_at = time.monotonic()

    def run(self, handler: Callable[[Job], None]) -> None:
        """Handles one job at a time. On SIGTERM or SIGINT, finishes the current one and returns."""
        signal.signal(signal.SIGTERM, self.stop)
        signal.signal(signal.SIGINT, self.stop)
        query = urlencode(
            {
                "format": "json",
                "wait": POLL_SECONDS,
                "for": self.lease,
                "worker": f"{socket.gethostname()}:{os.getpid()}",
            }
        )
        while not self.stopped_at:
            taken = self.request("POST", f"{self.path}/take?{query}", wait=POLL_SECONDS)
            if not taken:
                time.sleep(1)
            elif ticket := taken.headers.get("Job-Ticket"):
                path = f"{self.path}/jobs/{ticket}"
                if self.stopped_at:
                    self.settle("POST", f"{path}/release")
                else:
                    self.process(taken, path, handler)
            elif taken.status != 204:
                sys.exit(f"Cannot take jobs: {taken.status} {taken.body.decode(errors='replace')}")


def greet(job: Job) -> None:
    print(f"Hello, {job.value['first_name']}! (job {job.id}, attempt {job.attempt})", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    logging.basicConfig(level=logging.INFO)
    Worker(sys.argv[1], sys.argv[2:]).run(greet)
