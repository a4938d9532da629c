(ns quorate.impl.machine.progress
  "Reports the progress of long operations to a `:progress-fn`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.engine :as engine]
            [quorate.impl.failures :as failures]
            [quorate.impl.futures :as futures])
  (:import (clojure.lang ExceptionInfo)
           (java.io InputStream OutputStream)
           (java.util.concurrent CompletableFuture CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const interval-ms 100)

(defn current
  "What the session `handle` is working on, `{:phase :done :total :part :parts}`, or nil."
  [handle]
  (codec/read-text (engine/control handle abi/op-progress (byte-array 0))))

(defn guarded
  "`f`, or nil for nil. If it throws, that is logged and it is not called again; the operation continues."
  [f]
  (when f
    (let [failed? (volatile! false)]
      (fn [progress]
        (when-not @failed?
          (try (f progress)
               (catch Throwable t
                 (vreset! failed? true)
                 (failures/log! "quorate.impl.machine.progress" :warn t
                                "The :progress-fn threw an exception and will not be called again."))))))))

(defn follow!
  "Calls `f` with the progress of `handle` until `work` is complete or the session is closed."
  [handle ^CompletableFuture work f]
  (let [finished (CountDownLatch. 1)]
    (futures/on-complete! work (fn [_ _] (.countDown finished)))
    (try
      (while (not (.await finished interval-ms TimeUnit/MILLISECONDS))
        (some-> (current handle) f))
      (catch ExceptionInfo e
        (when-not (= :raft/shutdown (:error (ex-data e)))
          (throw e))))))

(defn control
  "`engine/control`, calling `f` on this thread meanwhile, unless it is nil."
  ^bytes [handle op body f]
  (if-not f
    (engine/control handle op body)
    (let [result (CompletableFuture.)
          work   #(.complete result (try (engine/control handle op body) (catch Throwable e e)))]
      (.start (Thread. ^Runnable work "quorate-offline"))
      (try (follow! handle result f)
           ;; The native call cannot be cancelled, so its outcome still counts.
           (catch InterruptedException _ (.interrupt (Thread/currentThread)))
           (finally (.join result)))
      (let [answer (.join result)]
        (if (instance? Throwable answer) (throw answer) answer)))))

(defn copy!
  "Copies `in`, of `total` bytes or nil, to `out`, and returns their number. Calls `f`, unless it is nil, periodically
  and at the end."
  [^InputStream in ^OutputStream out total f]
  (let [buffer (byte-array 65536)]
    (loop [done 0, reported (System/nanoTime)]
      (let [n    (.read in buffer)
            now  (System/nanoTime)
            due? (or (neg? n) (< (* interval-ms 1000000) (- now reported)))]
        (when (and f due?)
          (f {:phase "copy", :done done, :total (or total 0), :part 1, :parts 1}))
        (if (neg? n)
          done
          (do (.write out buffer 0 n)
              (recur (+ done n) (if due? now reported))))))))
