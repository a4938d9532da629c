"""Checks a successful response of each operation: generated requests rarely hit a job or ticket.

Usage: URL TOKEN UNPARTITIONED_URL.
"""

# mypy: disable-error-code="import"
import re
import sys
from typing import Any

import hooks  # noqa: F401
import schemathesis
from schemathesis.specs.openapi import checks

URL, TOKEN, UNPARTITIONED = sys.argv[1:]
SCHEMA = schemathesis.openapi.from_url(f"{URL}/_openapi.json", timeout=120)
OPERATIONS = {op.ok().definition.raw["operationId"]: op.ok() for op in SCHEMA.get_all_operations()}
CHECKS = [
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
]
# The first three need another server, and the health checks fail if the machine stalls.
unvisited = set(OPERATIONS) - {"removeMember", "replaceMember", "recoverPartition", "checkHealth", "checkReady"}


def call(operation_id: str, body: Any = None, url: str = URL, **given: Any) -> Any:
    operation = OPERATIONS[operation_id]
    path = {name: given.pop(name, "tour") for name in re.findall(r"{(\w+)}", operation.path)}
    media_type = "application/octet-stream" if isinstance(body, bytes) else "application/json"
    sent = {} if body is None else {"body": body, "media_type": media_type}
    case = operation.Case(path_parameters=path, query=given, **sent)
    response = case.call(base_url=url, headers={"Authorization": f"Bearer {TOKEN}"}, timeout=120)
    assert response.status_code < 300, (operation_id, response.text)
    case.validate_response(response, checks=CHECKS)
    unvisited.discard(operation_id)
    return response


def take(what: str) -> Any:
    lease: dict[str, Any] = {"for": 3600}
    return call(f"take{what}", **lease).headers["job-ticket"][0]


def keys() -> None:
    after = call("getChanges", prefix="t").json()["next"]
    call("putKey", b"\xff", ttl=3600)
    call("loadKeys", b'{"key":"t/1","value":"1"}\n{"key_base64":"dP8","value":"","expires_at":"2999-01-01T00:00:00Z"}')
    call(
        "runTransaction",
        {"if": [{"key": "1", "exists": True}], "else": [{"add": "1"}, {"get": "1"}, {"get": "2"}]},
        keys="edn",
    )
    call("listKeys", prefix="t", delimiter="/", values=True, ttl=True, rights=True)
    for operation_id in ["getKey", "getExpiry", "deleteKey"]:
        call(operation_id)
    call("deleteKeys", prefix="t")
    call("getChanges", prefix="t", after=after)
    call("getChanges", prefix="t", after=call("listKeys", prefix="t", watch=True).json()["after"])
    at = str(call("loadKeys", b'{"key":"t","value":"1","ttl":3600}', UNPARTITIONED).json()["revision"])
    assert any(call("listPastKeys", url=UNPARTITIONED, at=at).status_code == 200 for _ in range(240))


def locks() -> None:
    tickets = [call("acquireLock", ttl=3600, note="n").json()["ticket"] for _ in range(2)]
    call("listLocks", details=True)
    call("getLock")
    call("renewLock", ticket=tickets[1])
    call("releaseLock", ticket=tickets[0])
    call("evictFromLock", fencing_token=call("getLock").json()["holders"][0]["token"])


def queues() -> None:
    call("setQueueOptions", {"attempts": 3, "limit": {"count": 5}})
    call("getQueueOptions")
    for number in range(9):
        call("enqueueJob", b"job", id=number)
    for what, rejected in [("Job", 6), ("DeadLetter", 2)]:
        ticket = take(what)
        call(f"renew{what}", job=ticket)
        call(f"release{what}", job=ticket, delay=0)
        call(f"acknowledge{what}", job=take(what))
        call(f"requeue{what}", b"why", job=take(what), delay=3600)
        for _ in range(rejected):
            call(f"reject{what}", b"why", job=take(what))
    call("listQueues", details=True, keys="edn")
    call("rescheduleJob", id=8, at="2999-01-01T00:00:00Z")
    call("putSchedule", b"tick", cron="0 3 1 1 *")
    call("listJobs", limit=1)
    call("getJob", id=8)
    call("cancelJob", id=8)
    for what in ["FailedLetter", "DeadLetter"]:
        call(f"cancel{what}", ref=call(f"list{what}s").json()["jobs"][0]["ref"])
        call(f"retry{what}s")
        call(f"purge{what}s")
    for operation_id in ["getQueue", "getQueueSummary", "listSchedules", "deleteSchedule", "purgeJobs", "deleteQueue"]:
        call(operation_id)


def job_control() -> None:
    name = "control"
    call("setQueueOptions", {"concurrency": 2, "retry_max_ms": 60000, "retry_jitter": 0.5})
    for job in ["first", "second"]:
        call("enqueueJob", b"job", name=name, id=job, key="ada")
    others: dict[str, Any] = {"or": [name]}
    taken = call("takeJob", name="empty", weights="3,1", worker="tour", **others)
    assert taken.headers["job-queue"] == [name]
    call("enqueueJob", b"next", name=name, id="first", key="ada", successor=True)
    assert [job["state"] for job in call("listJobs", name=name, key="ada").json()["jobs"]] == ["held", "blocked"]
    call("pauseQueue", name=name)
    assert call("getQueueSummary", name=name).json()["paused"]
    assert call("getQueueOptions", name=name).json()["paused"]
    call("resumeQueue", name=name)
    call("putSchedule", b"tick", name=name, cron="0 0 3 1 1 *", skip_if_unfinished=True)
    call("runSchedule", name=name)
    call("listSchedules", name=name)


def json_jobs() -> None:
    call("enqueueJob", {"unit_price": {"$decimal": "9.90"}}, name="json", format="json")
    assert call("takeJob", name="json", format="json", worker="tour").json() == {"unit_price": 9.9}


def logs() -> None:
    call("setLogOptions", {"keep": {"count": 5}})
    call("appendEntry", b"entry")
    call("listLogs", details=True)
    for operation_id in ["readLog", "getLogCounts", "getLogOptions", "listReaders", "deleteReader"]:
        call(operation_id)
    call("deleteLog", all=True)


def cluster() -> None:
    call("createToken", {"name": "tour", "read": ["a"], "data": [":users"]})
    call("getCaller", key="a")
    call("transferLeadership", server="a")
    call("movePartition", number=1, to="a")
    call("unpinPartition", number=1)
    call("listSurvivors", number=1)
    call("previewSplit", at="g")
    call("splitPartition", at="m")
    call("cancelSplit")
    call("recordBackup", id=call("downloadBackup").headers["backup-id"][0])
    for operation_id in [
        "listTokens",
        "listClients",
        "getCluster",
        "listEvents",
        "getTrends",
        "getMetrics",
        "checkAlive",
        "getNode",
        "getDescription",
        "startCompaction",
        "getCompaction",
        "getProgress",
    ]:
        call(operation_id)
    call("revokeToken", force=True)


for part in [keys, locks, queues, job_control, json_jobs, logs, cluster]:
    part()
assert not unvisited, f"Add these operations to the tour: {unvisited}"
