#!/usr/bin/env python3
"""Measures how long programs take from the start of their process: a server until it is ready, a command and a Java program until they answer.

The programs take turns, with Clojure alone as the yardstick for the machine. ARCHIVE is the unpacked archive of `make dist`, and JAR the library's jar.
"""

import argparse
import contextlib
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

PATIENCE_SECONDS = 60
LOOK_SECONDS = 0.02
RAFT_PORT_OFFSET = 10000
# bin/quorate keeps its class data sharing archive below HOME.
ENVIRONMENT = {name: os.environ[name] for name in ["PATH", "HOME"]}
HELLO = Path(__file__).parent.parent / "tests/packages/Hello.java"


def is_free(port: int) -> bool:
    """Whether nothing listens on this port of loopback."""
    with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
        return True
    return False


def is_ready(port: int) -> bool:
    """Whether the server on this port can read and write."""
    with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port), PATIENCE_SECONDS) as server:
        server.sendall(b"GET /_health HTTP/1.0\r\n\r\n")
        return server.recv(12) == b"HTTP/1.1 200"
    return False


@contextlib.contextmanager
def started(command: list[str]) -> Iterator[subprocess.Popen[str]]:
    """The process, in an empty folder, and without the caller's variables, which could name a real cluster."""
    with (tempfile.TemporaryDirectory() as folder,
          subprocess.Popen(command, cwd=folder, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process):
        try:
            yield process
        finally:
            process.kill()


def until_ready(command: list[str]) -> float:
    """Seconds until a server is ready."""
    port = next(port for port in range(19000, 20000) if is_free(port) and is_free(port + RAFT_PORT_OFFSET))
    began = time.monotonic()
    with started([*command, "serve", "--port", str(port)]) as server:
        while not is_ready(port):
            if server.poll() is not None or time.monotonic() - began > PATIENCE_SECONDS:
                sys.exit(f"The server did not get ready; run it yourself to see why: {' '.join(command)} serve")
            time.sleep(LOOK_SECONDS)
        return time.monotonic() - began


def until_first_line(command: list[str]) -> float:
    """Seconds until a program prints."""
    began = time.monotonic()
    with started(command) as program:
        if not (program.stdout and program.stdout.readline()):
            sys.exit(f"The program printed nothing; run it yourself to see why: {' '.join(command)}")
        return time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("archive", metavar="ARCHIVE", type=Path)
    parser.add_argument("jar", metavar="JAR", type=Path)
    parser.add_argument("--rounds", type=int, default=7, choices=range(1, 101), metavar="N")
    options = parser.parse_args()
    quorate, server = (str(options.archive.resolve() / path) for path in ["bin/quorate", "lib/quorate-server.jar"])
    libraries = [str(jar) for pattern in ["clojure/1.11.4", "spec.alpha/0.3.218", "core.specs.alpha/0.2.62", "tools.logging/1.3.0"]
                 for jar in (Path.home() / ".m2/repository/org/clojure" / pattern).glob("*[0-9].jar")]
    with tempfile.TemporaryDirectory() as classes:
        classpath = os.pathsep.join([classes, str(options.jar.resolve()), *libraries])
        subprocess.run(["javac", "-cp", classpath, "-d", classes, str(HELLO)], check=True)
        # The first run creates the archive.
        until_first_line([quorate, "help"])
        programs: dict[str, Callable[[], float]] = {
            "Clojure alone": lambda: until_first_line(["java", "-cp", classpath, "clojure.main", "-e", "1"]),
            "quorate help": lambda: until_first_line([quorate, "help"]),
            "quorate serve": lambda: until_ready([quorate]),
            "java -jar ... serve": lambda: until_ready(["java", "-jar", server]),
            "Java: open, write, read": lambda: until_first_line(["java", "-cp", classpath, "Hello"]),
        }
        rounds = [{name: measure() for name, measure in programs.items()} for _ in range(options.rounds)]
    for name in programs:
        seconds = [found[name] for found in rounds]
        print(f"{name:25} {statistics.median(seconds):.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")


if __name__ == "__main__":
    main()
