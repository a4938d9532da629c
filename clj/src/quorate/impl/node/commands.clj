(ns quorate.impl.node.commands
  "Checks, validates, encodes and submits entries, or puts them on a channel if there is only that."
  (:require [clojure.string :as str]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.node :as node]
            [quorate.impl.fluree.registered :as registered])
  (:import (java.util Map)
           (java.util.concurrent.locks LockSupport)
           (quorate.impl.node Inside)))

(set! *warn-on-reflection* true)

(def ^:private ^:const stub-timeout-ms
  "Default for a map with a channel but no :default-command-timeout (as in fluree)."
  5000)
(def ^:private ^:const retry-ns "Pause before an entry from a channel is retried while too many are in flight." 1000000)

(defn runtime
  "The runtime of `node`: a node, something that holds one, or its raft state; nil for anything else."
  [node]
  ;; A node has it in both places. Its metadata have no other key, so they are searched faster.
  (or (:quorate.raft/runtime (meta node))
      (:quorate.raft/runtime node)
      (:quorate.raft/runtime (meta (:config node)))))

(defn default-timeout
  "The default timeout of entries that are submitted to `node`, in ms."
  [node]
  (:default-command-timeout (:config (or (runtime node) node)) stub-timeout-ms))

(defn- check-callback [callback]
  (when-not (or (nil? callback) (ifn? callback))
    (throw (errors/error :raft/invalid (str "The callback must be a function or nil, not " (pr-str callback) ".")))))

(defn- refused [why cause]
  (errors/error :raft/invalid (str "The entry was refused" (when-not (str/blank? why) (str ": " why)) ".") nil cause))

(defn- validate!
  "Throws ex-info `:raft/invalid` if the user's `validate` refuses `entry`."
  [validate entry]
  (let [said (try (validate entry)
                  (catch Throwable t
                    (throw (refused (or (ex-message t) (.getName (class t))) t))))]
    (when (or (false? said) (string? said))
      (throw (refused (or said "") nil)))))

(defn- check-machine [^Inside rt]
  (when (and (nil? (.-machine rt)) (= :kv (:machine (.-config rt))))
    (throw (errors/error :raft/invalid "This node runs the key-value store: use quorate.kv."))))

(defn- encoded [^Inside rt entry id]
  (if (nil? id)
    (codec/encode (.-types rt) entry)
    (codec/encode-command (.-types rt) id entry)))

(defn- pass-on!
  "Submits `entry`."
  [rt entry id callback persist timeout-ms]
  (let [raw? (and (nil? id) (bytes? entry))]
    (node/send-entry! rt raw? (if raw? (codec/check-bytes entry) (encoded rt entry id)) callback persist id
                      timeout-ms)))

(defn- monitored!
  "Like [[pass-on!]], and reports to the monitor. Without a user's id this costs another call of the engine."
  [rt entry id callback persist timeout-ms command-of]
  (let [started (System/nanoTime)
        payload (encoded rt entry id)
        ticket  (node/submit-entry! rt payload callback persist id timeout-ms)]
    (node/monitored! rt :new-command
                     (command-of entry (if (nil? id) (node/entry-id rt ticket) id) timeout-ms callback)
                     (alength ^bytes payload) started)))

(defn submit!
  "Submits `entry`, with the user's `id` unless that is nil. `persist`, which may be nil, gets true when the entry is on
  the disks of a majority, before `callback` gets the result. `(command-of entry id timeout-ms callback)` makes the
  command that a monitor sees. Returns true at once. Throws ex-info, and then the entry was not sent."
  [^Inside rt entry id callback persist timeout-ms command-of]
  (node/check-timeout timeout-ms)
  (check-callback callback)
  (check-callback persist)
  (check-machine rt)
  (when-not (and (node/strict? rt) (node/closed? rt))
    (when-let [validate (.-validate rt)]
      (validate! validate entry))
    (if (monitor/on? (.-monitor rt))
      (monitored! rt entry id callback persist timeout-ms command-of)
      (pass-on! rt entry id callback persist timeout-ms)))
  true)

(defn submit-command!
  "[[submit!]] of `command`, `{:entry :id :timeout :callback}`; its `:timeout` may be nil."
  [rt {:keys [entry id timeout callback] :as command} persist]
  (submit! rt entry id callback persist (if (nil? timeout) registered/default-ms timeout)
           (fn [_ id timeout-ms _] (assoc command :id id, :timeout timeout-ms))))

(defn put!
  "Puts `command` on the command channel of `stub`, a map with `:config`, as fluree does. Returns and throws like
  [[channels/put!]]; also throws ex-info `:raft/invalid`."
  [stub {:keys [timeout callback] :as command} persist]
  (let [ch         (get-in stub [:config :command-chan])
        timeout-ms (if (nil? timeout) stub-timeout-ms timeout)]
    (when (nil? ch)
      (throw (errors/error :raft/invalid (str "Expected a quorate.raft node, not " (pr-str (class stub)) "."))))
    (node/check-timeout timeout-ms)
    (check-callback callback)
    (channels/put! ch [:new-command command persist] timeout-ms [persist callback])))

(defn- patiently
  "Calls `f`, and retries it for up to `timeout-ms` while it throws `:raft/overloaded`."
  [timeout-ms f]
  (let [end (+ (System/nanoTime) (* 1000000 (long timeout-ms)))]
    (loop []
      (let [result (try (f)
                        (catch clojure.lang.ExceptionInfo e
                          (if (and (= :raft/overloaded (:error (ex-data e))) (< (System/nanoTime) end))
                            ::again
                            (throw e))))]
        (if (identical? ::again result)
          (do (LockSupport/parkNanos retry-ns)
              (recur))
          result)))))

(defn take!
  "Submits `command`, a map with `:entry` from an event. Passes exceptions to `persist` and the callback. With `wait?`
  it waits up to the command's timeout when too many entries are in flight."
  [rt command persist wait?]
  (let [command (if (and (instance? Map command) (not (map? command))) (into {} command) command)
        timeout (:timeout command)]
    (try
      (when-not (and (map? command) (contains? command :entry))
        (throw (errors/error :raft/invalid "A command must be a map with :entry.")))
      (patiently (if (and wait? (pos-int? timeout)) timeout 0)
                 (fn [] (submit-command! rt command persist)))
      (catch Exception e
        (node/pass! rt persist e)
        (node/pass! rt (:callback command) e)))))
