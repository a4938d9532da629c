package quorate.http;

/**
 * Limits on a server's clients; times are in milliseconds.
 *
 * @param connections open connections
 * @param headerBytes size of the request line and headers
 * @param idleMs      time without traffic while the server waits for a request or its body
 * @param headerMs    time from the first byte of a request to the end of its headers
 * @param sendMs      time to receive each 8 MiB of a response
 */
public record Limits(int connections, int headerBytes, long idleMs, long headerMs, long sendMs) { }
