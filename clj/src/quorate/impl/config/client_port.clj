(ns quorate.impl.config.client-port
  "A member's `:clients` setting. It contains tokens, so error messages never quote its values."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.tokens :as tokens])
  (:import (java.util List Map)))

(set! *warn-on-reflection* true)

(defn- refuse! [message]
  (throw (errors/error :raft/config message {:key :clients})))

(defn- token-record [position token]
  (try
    (tokens/record (update-vals (from-java/clojure-map token) #(if (instance? List %) (vec %) %)))
    (catch clojure.lang.ExceptionInfo e
      (refuse! (str "Token " (inc (long position)) " of :clients is invalid. " (ex-message e))))))

(defn for-engine
  "Validates `clients` and returns it in the engine's format. Throws ex-info `:raft/config`."
  [clients]
  (when-not (instance? Map clients)
    (refuse! ":clients must be a map, such as {:listen \"127.0.0.1:23000\"}."))
  (let [{:keys [listen tokens advertise], limit :max, :as clients} (from-java/clojure-map clients)]
    (when-let [[k] (keys (dissoc clients :listen :tokens :max :advertise))]
      (refuse! (str ":clients takes only :listen, :advertise, :tokens and :max"
                    (when (keyword? k) (str ", not " k)) ".")))
    (when (or (not (string? listen)) (str/blank? listen))
      (refuse! ":clients needs :listen, the address of the client port as \"host:port\"."))
    (when-not (or (nil? tokens) (and (instance? List tokens) (every? #(instance? Map %) tokens)))
      (refuse! "The :tokens of :clients must be a vector of maps, such as [{:token secret, :admin? true}]."))
    (when-not (or (nil? limit) (pos-int? limit))
      (refuse! "The :max of :clients must be a positive integer."))
    (when-not (or (nil? advertise) (string? advertise))
      (refuse! "The :advertise of :clients must be an address, \"host:port\"."))
    (cond-> {:listen listen, :tokens (vec (map-indexed token-record tokens))}
      limit     (assoc :max limit)
      advertise (assoc :advertise advertise))))
