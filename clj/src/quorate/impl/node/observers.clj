(ns quorate.impl.node.observers
  "Times a node's requests for listeners such as a metrics library. A listener gets a map of the request's `:kind`,
  its latency in `:nanos`, and its `:error` keyword if it failed."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.threads.pending :as pending])
  (:import (clojure.lang ExceptionInfo)
           (quorate.impl.threads.pending Immediate)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private kinds {abi/kind-command :write, abi/kind-read :read, abi/kind-barrier :sync})

(defn add!
  "Adds `listener` to the atom `observers`, which is nil while there is none. Returns a function that removes it."
  [observers listener]
  (let [id (Object.)]
    (swap! observers assoc id listener)
    (fn [] (swap! observers #(not-empty (dissoc % id))))))

(defn immediate
  "`waiter`, marked to be answered on the events thread."
  [waiter]
  (reify
    Immediate
    pending/Waiter
    (done! [_ result] (pending/done! waiter result))
    (failed! [_ ticket code message] (pending/failed! waiter ticket code message))))

(defn- timed [waiter ended!]
  (reify pending/Waiter
    (done! [_ result]
      (try (ended! nil) (finally (pending/done! waiter result))))
    (failed! [_ ticket code message]
      (try
        (ended! (abi/error-keywords (long code) :raft/internal))
        (finally (pending/failed! waiter ticket code message))))))

(defn submit!
  "Returns `(submit w)`, where `w` is a waiter that tells `listeners` and then answers `waiter`. `(call! f x)` calls a
  listener on this thread, and `(pass! f x)` on the callbacks thread."
  [listeners call! pass! kind waiter submit]
  (let [start  (System/nanoTime)
        ended! (fn [tell! error]
                 (let [request {:kind (kinds (long kind) :admin), :nanos (- (System/nanoTime) start), :error error}]
                   (run! #(tell! % request) (vals listeners))))]
    (try
      ;; The events thread, which answers an immediate waiter, must not run the user's code.
      (submit (if (instance? Immediate waiter)
                (immediate (timed waiter (partial ended! pass!)))
                (timed waiter (partial ended! call!))))
      (catch ExceptionInfo refusal
        (ended! call! (:error (ex-data refusal) :raft/internal))
        (throw refusal)))))
