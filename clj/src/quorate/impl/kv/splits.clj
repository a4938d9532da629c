(ns quorate.impl.kv.splits
  "Requests, previews and cancels splits. Keys are in hex; see `quorate.impl.codec.split-keys`."
  (:require [clojure.string :as str]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.members :as members]
            [quorate.impl.threads.in-transaction :as in-transaction])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private modes {:split 0, :check-split 1, :cancel-split 2})

(defn- body [operation k {:keys [force? replicas]}]
  (let [head (-> (wire/sink) (wire/u8! (modes operation)) (wire/u8! (if force? 1 0)) (wire/u8! (or replicas 0)))]
    (wire/built (reduce wire/blob! head (map split-keys/stored (cons k split-keys/everywhere))))))

(defn- readable
  "`failure` with decoded keys, and with the engine's explanation of a timeout as its message."
  [failure]
  (if-let [{:keys [reason] :as data} (ex-data failure)]
    (ex-info (split-keys/in-words (or reason (ex-message failure))) (dissoc data :reason))
    failure))

(defn- request! [rt operation k opts decode]
  (in-transaction/check-outside "A split")
  (-> (node/member rt "split the store")
      (node/request! abi/kind-split operation (body operation k opts) (node/timeout-of rt opts) decode)
      (futures/handle #(if %2 (throw (readable %2)) %1))))

(defn check!
  "See [[quorate.kv/check-split]]."
  [rt k opts]
  (request! rt :check-split k opts
            (fn [^bytes lines]
              {:differences (into [] (comp (remove str/blank?) (map split-keys/in-words))
                                  (str/split-lines (String. lines StandardCharsets/UTF_8)))})))

(defn- needs-force [differences]
  (errors/error :raft/invalid
                (str "Nothing was split, because this would change how the store behaves:\n"
                     (str/join (map #(str "  - " % "\n") differences))
                     "To confirm, pass {:force? true}, or SplitOption.force() in Java.")
                {:operation :split, :needs-force? true, :differences differences}))

(defn split!
  "See [[quorate.kv/split!]]."
  [rt k opts]
  (futures/handle (request! rt :split k (merge {:timeout-ms members/moving-ms} opts) (constantly true))
                  (fn [done failure]
                    (cond
                      (nil? failure)
                      done

                      (and (= :raft/invalid (:error (ex-data failure))) (not (:force? opts)))
                      (futures/handle (check! rt k opts)
                                      (fn [{:keys [differences]} _]
                                        (throw (if (seq differences) (needs-force differences) failure))))

                      :else
                      (throw failure)))))

(defn cancel!
  "See [[quorate.kv/cancel-split!]]."
  [rt opts]
  (request! rt :cancel-split "" opts #(= 1 (first %))))
