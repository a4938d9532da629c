(ns quorate.ring.settings
  "The standalone server's settings, as `quorate serve --help` lists them. `quorate.ring.config` interprets them.")

(set! *warn-on-reflection* true)

(def sections
  "Titles, each followed by its settings: the variable, a placeholder for its value (nil for a switch), a description."
  [["Server"
    ["NAME" "NAME" "this server's name, which its data is tied to (HOST:PORT)"]
    ["HOST" "HOST" "address that others connect to (from --cluster, or 127.0.0.1)"]
    ["PORT" "PORT" "HTTP port (from --cluster, or 3000)"]
    ["LISTEN" "HOST" "address to bind; 0.0.0.0 for all interfaces (HOST)"]
    ["RAFT_PORT" "PORT" "port for traffic between servers (PORT + 10000)"]
    ["CLIENT_PORT" "PORT" "port for Clojure and Java clients (disabled)"]
    ["CLIENT_LISTEN" "HOST" "address that the client port binds (loopback)"]
    ["DATA_DIR" "DIR" "data directory (data/PORT)"]
    ["STORAGE" "sled|fjall" "storage engine; converts existing data (unchanged; sled if new)"]]
   ["Cluster"
    ["CLUSTER" "NAME=URL,..." "the servers, with or without this one"]
    ["JOIN" nil "join an existing cluster, never bootstrap one"]
    ["READ_REPLICA" nil "join as a non-voting member that leaves when it stops"]
    ["READ_REPLICA_TTL_MS" "MS" "time until an unreachable read replica is removed (60000)"]
    ["SPLIT_AT" "KEY,..." "partition a new store at these keys"]
    ["SPLIT_BYTES" "BYTES" "split partitions that grow beyond this size (never)"]
    ["REPLICAS" "N" "replicas per partition (3)"]
    ["REPLACE_AFTER_MS" "MS" "time until an unreachable server's replicas move (1800000)"]]
   ["Timing"
    ["ELECTION_TIMEOUT_MS" "MS" "election timeout, the same on all servers (500)"]
    ["HEARTBEAT_MS" "MS" "heartbeat interval (100)"]
    ["COMMAND_TIMEOUT_MS" "MS" "how long a request waits for the cluster (4000)"]
    ["SHUTDOWN_DELAY_MS" "MS" "how long to keep serving after SIGTERM while /_health fails (0)"]]
   ["Security"
    ["TLS_CERT" "FILE" "this server's certificate chain, in PEM format"]
    ["TLS_KEY" "FILE" "its private key"]
    ["TLS_CA" "FILE" "the cluster's CA; the three files enable TLS between servers"]
    ["HTTPS" nil "serve HTTPS with the same files"]
    ["ADMIN_TOKEN" "TOKEN" "an admin token; prefer the variable, since ps shows flags"]
    ["ALLOWED_HOSTS" "HOST,..." "other names for this server, such as its proxy's"]
    ["ASSUME_NO_TOKENS" nil "need no quorum to confirm that there are no tokens"]
    ["INSECURE" nil "allow remote hosts without HTTPS or tokens"]]
   ["HTTP limits"
    ["HTTP_CONNECTIONS" "N" "open connections (1024)"]
    ["HTTP_HEADER_BYTES" "N" "size of the request line and headers (16384)"]
    ["HTTP_BODY_BYTES" "N" "size of a request body (8388608)"]
    ["HTTP_IDLE_MS" "MS" "idle timeout (30000)"]
    ["HTTP_HEADER_MS" "MS" "time to send the headers (10000)"]
    ["HTTP_BODY_MS" "MS" "time to send the body (30000)"]
    ["HTTP_SEND_MS" "MS" "time to receive each 8 MiB of the response (60000)"]]])

(def all
  "The settings of all sections."
  (into [] (mapcat rest) sections))
