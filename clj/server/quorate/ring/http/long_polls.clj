(ns quorate.ring.http.long-polls
  "Limits long polls, and ends them when the server stops: a proxy turns a dropped connection into a 502, which ends an
  EventSource."
  (:require [quorate.impl.futures :as futures])
  (:import (java.util Set)
           (java.util.concurrent CompletableFuture ConcurrentHashMap)))

(set! *warn-on-reflection* true)

(defn registry
  "The pending waits of one server; its connection limit bounds them."
  []
  {:waits (ConcurrentHashMap/newKeySet), :ended? (atom false)})

(defn try-begin!
  "Keeps the connection of `request`, which is about to wait, from using up the room of other clients. Returns false
  if there are too many long polls. Only `quorate.ring.http.server` has such a limit, and provides `:long-poll!`."
  [{:keys [long-poll!]}]
  (or (nil? long-poll!) (long-poll!)))

(defn begin!
  "[[try-begin!]] if `wait` is positive. Throws ex-info `:raft/overloaded` if there is no room."
  [request wait]
  (when (and (pos? (long wait)) (not (try-begin! request)))
    (throw (ex-info (str "This server has too many long polls; retry, use another server, or raise its "
                         "HTTP_CONNECTIONS (:connections-max).")
                    {:error :raft/overloaded}))))

(defn- fail! [^CompletableFuture wait]
  (.completeExceptionally wait (ex-info "This server is stopping; retry, or use another server."
                                        {:error :raft/shutdown})))

(defn track
  "Returns `wait`, which [[end!]] fails. Pass the future that owns the watch or claims the job: failing one derived
  from it would leave the wait running. Does nothing if the registry is nil."
  ^CompletableFuture [{:keys [^Set waits ended?]} ^CompletableFuture wait]
  (when waits
    (.add waits wait)
    (futures/on-complete! wait (fn [_ _] (.remove waits wait)))
    ;; Checked after adding, so either this call or `end!` sees the wait.
    (when @ended?
      (fail! wait)))
  wait)

(defn end!
  "Fails all current and future waits with `:raft/shutdown`."
  [{:keys [waits ended?]}]
  (reset! ended? true)
  (run! fail! waits))
