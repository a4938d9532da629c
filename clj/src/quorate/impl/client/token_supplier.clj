(ns quorate.impl.client.token-supplier
  "Calls a client's token supplier when the engine asks for a token. The engine decides when, checks the result and
  backs off (`client/token.rs`). Each call has a thread of its own, since it may hang."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.engine :as engine]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang ExceptionInfo)
           (java.util.function Supplier)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const calls-max "Concurrent calls. One more request interrupts the oldest instead." 3)

(defn supplier
  "The supplier of the client `handle`, or nil if its `config` has none."
  [{:keys [token this-server]} handle]
  (when-not (or (nil? token) (string? token))
    {:fetch  (if (instance? Supplier token) #(.get ^Supplier token) token)
     :handle handle
     :thread (str "quorate-token-" (config/server-text this-server))
     :calls  (atom [])
     :closed (atom false)}))

(defn- answer! [{:keys [handle]} ok? text]
  (try
    (engine/control handle abi/op-supply-token
                    (-> (wire/sink) (wire/u8! (if ok? 1 0)) (wire/raw! (wire/utf-8 text)) wire/built))
    (catch ExceptionInfo e
      (when-not (errors/closed? e)
        (throw e)))))

(defn- report! [rt what cause]
  (report/warning! rt :token (errors/error :raft/config (str "The token supplier " what ".") {:key :token} cause) nil))

(defn- call!
  "Names only classes, because a value or an exception's message may contain a token."
  [{:keys [fetch closed] :as supplier} rt]
  (let [[token thrown] (try [(fetch)] (catch Throwable t [nil t]))
        problem        (cond
                         thrown                (str "threw " (.getName (class thrown)))
                         (not (string? token)) (str "returned " (or (some-> token class .getName) "nil")
                                                    " instead of a string"))]
    (when-not @closed
      (answer! supplier (nil? problem) (or problem token))
      (when problem
        (report! rt problem thrown)))))

(defn ask!
  "Starts a call of `supplier`. Failures are reported to `rt`, a runtime or a configuration. Only one thread may ask."
  [{:keys [calls closed], thread-name :thread, :as supplier} rt]
  (let [running (swap! calls (partial filterv #(.isAlive ^Thread %)))]
    (when-not @closed
      ;; A single one may have answered, and be about to end.
      (when (< 1 (count running))
        (report! rt "has not returned from its earlier calls" nil))
      (if (< (count running) calls-max)
        (let [thread (runner/daemon thread-name #(call! supplier rt))]
          (swap! calls conj thread)
          (.start thread))
        (.interrupt ^Thread (first running))))))

(defn close!
  "Interrupts the calls of `supplier`, which may be nil."
  [{:keys [calls closed] :as supplier}]
  (when supplier
    (reset! closed true)
    (run! #(.interrupt ^Thread %) @calls)))
