"""Runs transactions with the client that openapi-python-client has generated. Usage: URL TOKEN."""

# mypy: disable-error-code="import"
import sys

from quorate_client import AuthenticatedClient
from quorate_client.api.keys import get_expiry, run_transaction
from quorate_client.models import Get, IfExists, PutBase64, PutValue, Transaction

client = AuthenticatedClient(base_url=sys.argv[1], token=sys.argv[2], raise_on_unexpected_status=True)
booking = Transaction(
    if_=[IfExists(key="seats/1", exists=False)],
    then=[PutValue(put="seats/1", value="ada", ttl=3600), PutBase64(put="seats/map", base64="/w==")],
    else_=[Get(get="seats/1"), Get(get="seats/map"), Get(get="seats/2")],
)

first = run_transaction.sync(client=client, body=booking)
assert first.succeeded and [result.existed for result in first.results] == [False, False], first

second = run_transaction.sync(client=client, body=booking)
assert (second.succeeded, second.failed_condition, second.current.revision) == (False, 0, first.revision), second
assert (second.results[0].value, second.results[1].base64, second.results[2]) == ("ada", "/w==", None), second
assert get_expiry.sync("seats/1", client=client).ttl_ms > 0
