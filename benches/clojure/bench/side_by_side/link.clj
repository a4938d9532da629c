(ns bench.side-by-side.link
  "A TCP proxy on loopback that delays all data, like a long link. Data in flight does not hold up later data."
  (:require [bench.harness :as harness])
  (:import (java.io IOException)
           (java.net InetAddress ServerSocket Socket)
           (java.util Arrays)
           (java.util.concurrent ArrayBlockingQueue)
           (java.util.concurrent.locks LockSupport)))

(set! *warn-on-reflection* true)

(def ^:private chunks-max "Reads in flight in one direction, before the sender has to wait." 4096)

(defn- spawn! [^Runnable f]
  (doto (Thread. f "link") (.setDaemon true) .start))

(defn- receive!
  "Queues what `from` sends, with the time at which it is due, and at last nil."
  [^Socket from ^ArrayBlockingQueue chunks delay-ns]
  (let [buffer (byte-array 65536)]
    (loop []
      ;; A reset ends the stream, like a close.
      (let [n (long (try (.read (.getInputStream from) buffer) (catch IOException _ -1)))]
        (.put chunks [(+ (System/nanoTime) delay-ns) (when (pos? n) (Arrays/copyOf buffer n))])
        (when (pos? n) (recur))))))

(defn- deliver!
  "Writes each chunk when it is due, and closes `to` after the last."
  [^Socket to ^ArrayBlockingQueue chunks]
  (let [[due ^bytes chunk] (.take chunks)]
    (while (< (System/nanoTime) due)
      (LockSupport/parkNanos (- due (System/nanoTime))))
    (if chunk
      ;; If the receiver has gone, the other direction closes the sender.
      (do (try (.write (.getOutputStream to) chunk) (catch IOException _ (.close to)))
          (recur to chunks))
      (.close to))))

(defn- forward! [^Socket from ^Socket to delay-ns]
  (let [chunks (ArrayBlockingQueue. chunks-max)]
    (.setTcpNoDelay to true)
    (spawn! #(receive! from chunks delay-ns))
    (spawn! #(deliver! to chunks))))

(defn open!
  "Returns a port that leads to `port`, with a round trip of `ms`. It listens until the current scope ends."
  [port ms]
  (let [loopback (InetAddress/getLoopbackAddress)
        listener (ServerSocket. 0 128 loopback)
        delay-ns (* ms 500000)]
    (harness/defer! #(.close listener))
    (spawn! #(try (loop []
                    (let [client (.accept listener)
                          server (Socket. loopback (int port))]
                      (forward! client server delay-ns)
                      (forward! server client delay-ns)
                      (recur)))
                  (catch IOException e
                    (when-not (.isClosed listener) (throw e)))))
    (.getLocalPort listener)))
