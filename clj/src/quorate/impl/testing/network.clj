(ns quorate.impl.testing.network
  "The network between the nodes of a test cluster: a proxy on loopback in front of each node, through which the others reach it.

  A proxy learns from the first frame of a connection, HELLO, which node connects (`docs/formats.md`, *Handshake*). In a direction that is cut,
  bytes wait, as in a network that loses packets for a while. The connections of a node that is down are closed.

  Each connection has two threads, which end with it."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.runner :as runner])
  (:import (java.io Closeable DataInputStream IOException InputStream)
           (java.net InetAddress InetSocketAddress ServerSocket Socket)
           (java.util Set)
           (java.util.concurrent ConcurrentHashMap)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const hello-bytes-max "HANDSHAKE_FRAME_BYTES_MAX in limits.rs, and the length." (+ 4096 4))
(def ^:private ^:const chunk-bytes (* 64 1024))
(def ^:private ^:const hold-ms "A new connection waits this long for a cut direction; nodes wait 2 s for an answer (DIAL in slot.rs)." 3000)
(def ^:private ^:const connect-ms 2000)
(def ^:private ^:const join-ms "How long closing waits for each thread." 5000)

;; `state` is an atom of `{:ports {server port}, :down #{server}, :paused #{server}, :groups [#{server} ...], :closed? bool}`; `links` are the open
;; sockets with their `[from to]`. Threads that wait for a change of the state wait for the monitor `bell`.
(defrecord Network [^ConcurrentHashMap listeners state ^ConcurrentHashMap links ^Set threads bell])

;; -------------------------------------------------------------------------------------------------------- state

(defn- ring! [{:keys [bell]}]
  (locking bell (.notifyAll ^Object bell)))

(defn- change! [{:keys [state] :as net} f & args]
  (apply swap! state f args)
  (ring! net))

(defn connected?
  "True if messages pass between the servers `a` and `b`; each is connected with itself, unless it is down or paused."
  [{:keys [state]} a b]
  (let [{:keys [down paused groups closed?]} @state]
    (not (or closed? (down a) (down b) (paused a) (paused b)
             (some #(not= (contains? % a) (contains? % b)) groups)))))

(defn- over? [{:keys [state]} [from to]]
  (let [{:keys [closed? down]} @state]
    (or closed? (down from) (down to))))

(defn- await-open
  "Waits until the direction of `link` is open, for `wait-ms` at most (0: for any time). Returns false if it is not, or never will be."
  [{:keys [bell] :as net} [from to :as link] wait-ms]
  (let [end (+ (System/currentTimeMillis) (long wait-ms))]
    (locking bell
      (loop []
        (let [left (if (zero? (long wait-ms)) 0 (- end (System/currentTimeMillis)))]
          (cond
            (connected? net from to)                                 true
            (or (over? net link) (neg? left))                        false
            (and (zero? left) (pos? (long wait-ms)))                 false
            :else (do (.wait ^Object bell left)
                      (recur))))))))

;; -------------------------------------------------------------------------------------------------- connections

(defn- spawn!
  "Runs `f` on a thread that `close` waits for. An IOException ends it: a connection that broke or was closed."
  [{:keys [^Set threads]} thread-name f]
  (let [body (fn []
               (try
                 (f)
                 (catch IOException _ nil)
                 (catch Throwable t (log/error t "A test cluster's network failed."))
                 (finally (.remove threads (Thread/currentThread)))))
        thread (runner/daemon (str "quorate-test-" thread-name) body)]
    (.add threads thread)
    (.start thread)))

(defn- read-hello
  "The first frame of a connection, with its length."
  ^bytes [^InputStream in]
  (let [in     (DataInputStream. in)
        length (Integer/reverseBytes (.readInt in))
        size   (+ 4 length)]
    (when-not (<= 4 size (long hello-bytes-max))
      (throw (IOException. "This is not a frame of the handshake.")))
    (let [frame (byte-array size)]
      (.putInt (wire/buffer frame) length)
      (.readFully in frame 4 length)
      frame)))

(defn- sender
  "The name in the frame HELLO: after length u32, kind u8, group u16, \"QRTP\", min u16, max u16, cluster (u8, and 16 bytes unless 0), node u64."
  ^String [^bytes hello]
  (let [in (wire/buffer hello)]
    (.position in 15)
    (when (pos? (.get in))
      (.position in (+ (.position in) 16)))
    (.position in (+ (.position in) 8))
    (String. (wire/take-blob in) java.nio.charset.StandardCharsets/UTF_8)))

(defn- pump!
  "Copies from one socket to the other, while the direction of `link` is open, until either ends; then closes both."
  [net link ^Socket from ^Socket to]
  (with-open [_ from, _ to]
    (let [in (.getInputStream from), out (.getOutputStream to), chunk (byte-array chunk-bytes)]
      (loop []
        (let [n (.read in chunk)]
          (when (and (pos? n) (await-open net link 0))
            (.write out chunk 0 n)
            (recur)))))))

(defn- belongs!
  "Notes that `socket` carries `link`. Closes it if that is over: `down!` and `close!` may just have closed all sockets that they found."
  [{:keys [^ConcurrentHashMap links] :as net} ^Socket socket link]
  (.put links socket link)
  (when (over? net link)
    (.close socket)))

(defn- connect!
  "Connects `socket` to the node of `server`."
  [{:keys [state]} ^Socket socket server]
  (.connect socket (InetSocketAddress. (InetAddress/getLoopbackAddress) (int (get-in @state [:ports server]))) (int connect-ms))
  (.setTcpNoDelay socket true))

(defn- forget! [{:keys [^ConcurrentHashMap links]} ^Socket socket]
  (.close socket)
  (.remove links socket))

(defn- carry!
  "Carries the connection `caller` to the server `to`."
  [net to ^Socket caller]
  (let [called (Socket.)]
    (try
      (.setTcpNoDelay caller true)
      (let [hello (read-hello (.getInputStream caller))
            from  (sender hello)
            link  [from to]]
        (belongs! net caller link)
        (when (await-open net link hold-ms)
          (belongs! net called link)
          (connect! net called to)
          (.write (.getOutputStream called) hello)
          (spawn! net (str to "-" from) (fn [] (pump! net [to from] called caller)))
          (pump! net link caller called)))
      (finally
        (forget! net caller)
        (forget! net called)))))

(defn- accept! [net to ^ServerSocket listener]
  (loop []
    (let [caller (.accept listener)]
      (belongs! net caller [nil to])
      (spawn! net (str "to-" to) (fn [] (carry! net to caller)))
      (recur))))

(defn- close-links!
  "Closes the connections whose `[from to]` satisfy `these?`."
  [{:keys [^ConcurrentHashMap links]} these?]
  (doseq [[^Socket socket link] links
          :when (these? link)]
    (.close socket)))

;; ------------------------------------------------------------------------------------------------------- public

(defn network
  "Opens a proxy for each of `servers`, strings, on a free port. All servers are down at first."
  [servers]
  (let [net (->Network (ConcurrentHashMap.) (atom {:ports {}, :down (set servers), :paused #{}, :groups []})
                       (ConcurrentHashMap.) (ConcurrentHashMap/newKeySet) (Object.))]
    (doseq [server servers]
      (let [listener (ServerSocket. 0 64 (InetAddress/getLoopbackAddress))]
        (.put ^ConcurrentHashMap (:listeners net) server listener)
        (spawn! net (str "at-" server) (fn [] (accept! net server listener)))))
    net))

(defn address
  "The address at which the others reach `server`."
  [{:keys [^ConcurrentHashMap listeners]} server]
  (str "127.0.0.1:" (.getLocalPort ^ServerSocket (.get listeners server))))

(defn up!
  "Connects `server`, whose node listens on `port`."
  [net server port]
  (change! net (fn [state] (-> state (assoc-in [:ports server] port) (update :down disj server)))))

(defn down!
  "Closes all connections of `server`, and refuses further ones."
  [net server]
  (change! net update :down conj server)
  (close-links! net (fn [link] (some #{server} link))))

(defn pause!
  "Cuts `server` off from all others; nothing is lost."
  [net server]
  (change! net update :paused conj server))

(defn resume! [net server]
  (change! net update :paused disj server))

(defn partition!
  "Cuts the directions between servers of which only one is in a set of `groups`; these replace the present ones."
  [net groups]
  (change! net assoc :groups groups))

(defn close!
  "Closes all ports and connections, and waits for the threads."
  [{:keys [^ConcurrentHashMap listeners ^Set threads] :as net}]
  (change! net assoc :closed? true)
  (run! (fn [^Closeable listener] (.close listener)) (.values listeners))
  (close-links! net (constantly true))
  (run! #(interrupts/join! % join-ms) (vec threads)))
