#!/usr/bin/env python3
"""Compares two builds of quorate-bench: each runs three nodes, and the two clusters take turns under load.

Prints the rate of NEW divided by that of OLD, for each number of commands in flight. See docs/benchmarks.md.
The questions to a node are those of benches/engine/src/ask.rs.
"""

import argparse
import contextlib
import socket
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator

IN_FLIGHT = [1, 16, 64, 256, 1024]
VALUE_BYTES = 128
WARM_SECONDS = 4
# A pair of clusters keeps its luck, such as the place of its files on the disk, so each serves only so many rounds.
ROUNDS_OF_A_CLUSTER = 4

Node = subprocess.Popen[str]


def answer(node: Node) -> dict[str, str]:
    """The fields of the node's next answer. Ends the program if that is a failure."""
    assert node.stdout
    word, _, rest = node.stdout.readline().strip().partition(" ")
    if word != "ok":
        sys.exit(f"A node failed: {rest or 'it has ended; see its message above.'}")
    return dict(field.split("=", 1) for field in rest.split())


def ask(node: Node, question: str) -> dict[str, str]:
    """The node's answer to the question."""
    print(question, file=node.stdin, flush=True)
    return answer(node)


def free_addresses(count: int) -> list[str]:
    """Different addresses on loopback that are free now."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        addresses = [f"127.0.0.1:{one.getsockname()[1]}" for one in sockets]
    return addresses


@contextlib.contextmanager
def cluster(program: str, machine: str) -> Iterator[Node]:
    """The leader of three warm nodes. They end with their standard input."""
    servers = ",".join(f"{name}={address}" for name, address in zip("abc", free_addresses(3)))
    with tempfile.TemporaryDirectory() as data, contextlib.ExitStack() as stack:
        nodes: list[Node] = []
        for name in "abc":
            command = [program, "node", "--name", name, "--servers", servers, "--dir", f"{data}/{name}", "--machine", machine]
            nodes.append(stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)))
            answer(nodes[-1])
        for node in nodes:
            ask(node, "ready")
        ask(nodes[0], "lead")
        rate(nodes[0], max(IN_FLIGHT), WARM_SECONDS)
        yield nodes[0]


def rate(leader: Node, in_flight: int, seconds: int) -> float:
    """Commands a second."""
    fields = ask(leader, f"load {in_flight} {seconds} {VALUE_BYTES}")
    return int(fields["ops"]) / float(fields["seconds"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old", metavar="OLD")
    parser.add_argument("new", metavar="NEW")
    parser.add_argument("--clusters", type=int, default=5, choices=range(1, 101), metavar="N", help="pairs of clusters, 100 s each")
    parser.add_argument("--machine", choices=["counter", "kv"], default="counter")
    options = parser.parse_args()
    ratios: dict[int, list[float]] = {count: [] for count in IN_FLIGHT}
    for _ in range(options.clusters):
        with cluster(options.old, options.machine) as old, cluster(options.new, options.machine) as new:
            for turn in range(ROUNDS_OF_A_CLUSTER):
                for count in IN_FLIGHT:
                    rates = {leader: rate(leader, count, 1) for leader in ([new, old] if turn % 2 else [old, new])}
                    ratios[count].append(rates[new] / rates[old])
    for count, found in ratios.items():
        low, median, high = statistics.quantiles(found, n=4)
        print(f"{count:5} in flight: {median:.2f} (quartiles {low:.2f} and {high:.2f}, {len(found)} pairs)")


if __name__ == "__main__":
    main()
