(ns quorate.spi.health
  "What a front end needs for its health checks. `node` is a member, or a member's store.")

(set! *warn-on-reflection* true)

(defn election-timeout-ms
  "The election timeout of `node`."
  [node]
  (:timeout-ms (:config (:quorate.raft/runtime node))))
