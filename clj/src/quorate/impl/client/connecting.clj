(ns quorate.impl.client.connecting
  "Waits for a client's first connection. A runtime needs the cluster's routing table, so there is none yet, and the
  calling thread polls the engine itself."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.records :as records]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.node.polling :as polling])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "How soon an interrupt is noticed." 100)

(defn- barrier!
  "Returns the `[code message]` of a read barrier. Stores the latest leader event in the volatile `leader`."
  [handle timeout-ms leader token-wanted!]
  (let [outcome (volatile! nil)
        sink    (reify records/Events
                  (completion! [_ _ code payload]
                    (vreset! outcome [code (String. ^bytes payload StandardCharsets/UTF_8)]))
                  (leader! [_ text] (vreset! leader text))
                  ;; The runtime reads the table when it is created.
                  (routes! [_ _] nil)
                  (notice! [_ notice] (when (notices/token-wanted? notice) (token-wanted!)))
                  (log! [_ level target message] (polling/engine-log! level target message)))
        buffer  (polling/fresh-buffer handle abi/queue-events abi/poll-buffer-bytes-min)]
    (engine/submit! handle abi/kind-barrier (byte-array [(:linearizable wire/consistencies)]) timeout-ms)
    (loop [buffer buffer]
      (when (Thread/interrupted)
        (throw (InterruptedException. "Interrupted while connecting.")))
      (let [n (long (engine/poll! handle abi/queue-events 0 poll-ms))]
        (when (pos? n)
          (records/dispatch-events! buffer n sink))
        (cond
          @outcome @outcome
          (= -1 n) [(errors/code :raft/internal) "The client stopped while connecting; see the log."]
          (neg? n) (recur (polling/fresh-buffer handle abi/queue-events (- n)))
          :else    (recur buffer))))))

(defn- countdown
  "A function that returns how many of `ms` are left."
  [^long ms]
  (let [start (System/nanoTime)]
    #(- ms (quot (- (System/nanoTime) start) 1000000))))

(defn- pause-or-give-up! [timeout-ms left-ms why]
  (if (< poll-ms (long (left-ms)))
    (Thread/sleep poll-ms)
    (throw (errors/error :raft/unavailable
                         (str "Could not connect within " timeout-ms " ms (:connect-timeout-ms). " why)
                         {:operation :connect}))))

(defn await-token-file!
  "Blocks until the `:token-file` exists, if there is one, and returns the milliseconds that are left. Throws like
  [[await!]]. The engine would log and report a name that leads to no file, but that may be the token."
  [{:keys [token-file connect-timeout-ms]}]
  (let [left-ms (countdown connect-timeout-ms)]
    (while (and token-file (not (.exists (io/file token-file))))
      (pause-or-give-up! connect-timeout-ms left-ms
                         (str "The token file cannot be read: there is no such file, or its directory is inaccessible. "
                              "Check :token-file; the token itself belongs in :token.")))
    (left-ms)))

(defn await!
  "Blocks until the client `handle` is connected. Returns its latest leader event, or nil. Throws InterruptedException,
  a permanent failure, or ex-info `:raft/unavailable` after `rest-ms`, which remain of `timeout-ms`. Calls
  `token-wanted!` if the engine asks."
  [handle timeout-ms rest-ms token-wanted!]
  (let [left-ms (countdown rest-ms)
        leader  (volatile! nil)]
    (loop []
      (let [[code message] (barrier! handle (-> (long (left-ms)) (min abi/timeout-ms-max) (max 1)) leader
                                     token-wanted!)]
        (cond
          (zero? (long code))
          @leader

          (not (#{:raft/unavailable :raft/command-timeout :raft/overloaded} (abi/error-keywords code)))
          (throw (errors/from-code code message {:operation :connect}))

          :else
          (do (pause-or-give-up! timeout-ms left-ms message)
              (recur)))))))

(defn abandon!
  "Closes a client that has no runtime. The library frees a session only once its queue has been drained."
  [handle]
  (engine/close! handle)
  (try
    (polling/poll-loop handle abi/queue-events (constantly 0) (fn [_ _]))
    (catch clojure.lang.ExceptionInfo e
      (when-not (errors/closed? e)
        (throw e)))))
