"""Adapts schemathesis to the test server. No operation takes an address: members are referred to by name."""

# mypy: disable-error-code="import"
import json
import re
from typing import Any

import schemathesis

# The rules that the description states only in words, by their error messages.
PROSE_RULES = [
    # Parameters and fields that exclude or need each other.
    r"Specify ",
    r"needs the id",
    r"needs typed keys",
    r"cannot have else",
    r"Missing value",
    r"must be a string, not null",
    r"its own dead-letter queue",
    r"belongs to another lock",
    r"under the same name",
    r"Name each queue once",
    r"weights needs one",
    r"Each weight must",
    r"Each or must name",
    r"must not be nil",
    r"change both together",
    # Strings with a syntax of their own.
    r"EDN",
    r"cannot be a key",
    r"ETag",
    r"Invalid ticket",
    r"[Cc]ron",
    r"Invalid position",
    r"after must be an",
    r"cursor is damaged",
    r"at must be a revision",
    r"is in the future",
    r"body is not UTF-8",
    r"Line \d+: (Invalid JSON|Expected|Unexpected)",
    r"dead must be a queue's name",
    # Reserved keys and paths, and bounds on times and on sizes in bytes.
    r"reserved",
    r"path cannot be decoded",
    r"climb above",
    r"between 1970 and 9999",
    r"at most 512 bytes",
    r"split key",
    r"never partitioned",
]


def before_load_schema(_context: Any, description: dict[str, Any]) -> None:
    """Tightens the description: this server requires a token, and returns no undescribed fields."""
    description["security"].remove({})
    for schema in description["components"]["schemas"].values():
        if "properties" in schema:
            schema.setdefault("additionalProperties", False)


def before_call(_context: Any, case: Any, _kwargs: Any) -> None:
    """Keeps requests from waiting, and from being invalid for two reasons."""
    # An invalid query may be reported before an unsupported method.
    if case.method.lower() != case.operation.method.lower():
        case.query.clear()
    # This header overrides the parameter, which would then go unchecked.
    if "after" in case.query and str(case.headers.get("Last-Event-ID")).isdigit():
        del case.headers["Last-Event-ID"]
    if re.fullmatch(r"[1-9]|1[0-9]|20", str(case.query.get("wait"))):
        case.query["wait"] = 0
    # Writers wait for room in a queue or log with a small limit.
    if case.method == "PATCH" and case.path_parameters.get("name"):
        case.path_parameters["name"] = "limited"
    elif "limited" in str(case.path_parameters.get("name")):
        case.path_parameters["name"] = "unlimited"
    # Replacing a real member waits a minute for the new one.
    if case.path.endswith("/replace") and case.path_parameters.get("server") == "a":
        case.path_parameters["server"] = "nobody"
    # The store stays unpartitioned, so that the other operations do not depend on the order of the requests.
    if case.path == "/_partitions/split" and str(case.query.get("force")).lower() == "true":
        case.query["force"] = False


def valid_requests_are_accepted(_context: Any, response: Any, case: Any) -> None:
    if case.meta and case.meta.generation.mode.is_positive and response.status_code in (400, 405, 413, 415):
        # The parameter restricts the body, which a schema cannot express.
        if case.query.get("format") == "json" and response.text.startswith("Invalid JSON"):
            return
        assert re.search("|".join(PROSE_RULES), response.text), "Rejected by a rule that the description lacks"


schemathesis.hook(before_load_schema)
schemathesis.hook(before_call)
schemathesis.check(valid_requests_are_accepted)
schemathesis.serializer("application/x-ndjson")(
    lambda _context, line: line if isinstance(line, bytes) else json.dumps(line).encode()
)
schemathesis.serializer.alias("application/edn", "text/plain")
