(ns quorate.impl.node.snapshot-types
  "Chooses the types for the snapshots of a `:state-machine`, and for their parts in a transfer.

  Releases before 0.5.0 read these without `:readers`, so they would silently install a custom type as a tagged literal.
  Until cluster version 3, a value is therefore written as those releases would write it, or not at all.

  Unlike a reducer, `:snapshot-install` may rely on getting Longs, Doubles and Clojure's collections, whatever
  `:snapshot-reify` returned. So its value keeps its types only with `:typed-snapshots?`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.node.cluster-version :as cluster-version]))

(set! *warn-on-reflection* true)

(def ^:private ^:const version 3)

(defn- too-early! [rt]
  (let [what "A snapshot that uses :writers"]
    (cluster-version/require! rt version what)
    (throw (errors/error :raft/unavailable
                         (str what " needs cluster version " version ", which no leader has confirmed to this server"
                              " yet. Retry when all members are running; the log is kept until then.")))))

(defn- encode-plain [{:keys [config] :as rt} types f]
  (let [custom-types? (or (seq (:readers config)) (seq (:writers config)))]
    (if (and custom-types? (cluster-version/await-known! rt version (node/timeout-of rt nil)))
      (f types true)
      (try
        (f (codec/types nil) false)
        (catch clojure.lang.ExceptionInfo e
          (when-not (and custom-types? (= :raft/unreadable (:error (ex-data e))))
            (throw e))
          ;; This throws if an upgrade would not help either.
          (let [result (f types true)]
            (if (cluster-version/at-least? rt version)
              result
              (too-early! rt))))))))

(defn encode
  "Returns `(f types custom?)`, which encodes a value for the node `rt`; `custom?` is true for the node's own `types`.
  Waits while the cluster version is about to rise, as after the start of a new cluster. Throws ex-info
  `:raft/unavailable` if the value needs `:writers` and a member may not be able to read it."
  [{:keys [config] :as rt} types f]
  (if (and (:typed-snapshots? config)
           (or @(:loaded-typed types)
               (cluster-version/await-known! rt snapshots/typed-version (node/timeout-of rt nil))))
    (f (dissoc types :cluster-version?) true)
    (encode-plain rt (assoc types :keep-types? false) f)))
