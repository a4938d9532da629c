(ns quorate.impl.testing.network
  "A test cluster's network: one loopback proxy in front of each node.

  A proxy identifies the connecting node from the HELLO frame (see `docs/formats.md`). On a partitioned link, bytes are
  delayed, as TCP does during packet loss. Connections to a node that is down are closed. Each connection uses two
  threads. A client, identified by a symbol, has its own proxy for each server."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.runner :as runner])
  (:import (java.io Closeable DataInputStream IOException InputStream)
           (java.net InetAddress InetSocketAddress ServerSocket Socket)
           (java.util Set)
           (java.util.concurrent ConcurrentHashMap)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const hello-bytes-max
  "The largest handshake frame, including its length prefix."
  (+ abi/handshake-frame-bytes-max 4))
(def ^:private ^:const chunk-bytes (* 64 1024))

(def ^:private ^:const hold-ms
  "How long a new connection waits on a partitioned link. Exceeds the engine's dial timeout."
  3000)

(def ^:private ^:const connect-ms 2000)
(def ^:private ^:const join-ms "How long closing waits for each thread." 5000)

;; `state` is an atom of `{:ports {server port}, :down #{server}, :paused #{server}, :groups [#{server} ...], :closed?
;; bool}`; changes are signalled on `monitor`. `links` maps open sockets to `[from to]`.
(defrecord Network [^ConcurrentHashMap listeners state ^ConcurrentHashMap links ^Set threads monitor])

;; -------------------------------------------------------------------------------------------------------- state

(defn- notify-all! [{:keys [monitor]}]
  (locking monitor (.notifyAll ^Object monitor)))

(defn- change! [{:keys [state] :as net} f & args]
  (apply swap! state f args)
  (notify-all! net))

(defn connected?
  "True if messages pass between the servers `a` and `b`; each is connected with itself, unless it is down or paused."
  [{:keys [state]} a b]
  (let [{:keys [down paused groups closed?]} @state
        ;; A partition affects only the clients that it lists.
        exempt? (fn [x] (and (symbol? x) (not-any? #(contains? % x) groups)))]
    (not (or closed? (down a) (down b) (paused a) (paused b)
             (and (not-any? exempt? [a b]) (some #(not= (contains? % a) (contains? % b)) groups))))))

(defn- dead? [{:keys [state]} [from to]]
  (let [{:keys [closed? down]} @state]
    (or closed? (down from) (down to))))

(defn- await-open
  "Waits up to `wait-ms` (forever if 0) for `link` to open. Returns false on timeout or if the link is dead."
  [{:keys [monitor] :as net} [from to :as link] wait-ms]
  (let [end (+ (System/currentTimeMillis) (long wait-ms))]
    (locking monitor
      (loop []
        (let [left (if (zero? (long wait-ms)) 0 (- end (System/currentTimeMillis)))]
          (cond
            (connected? net from to)                 true
            (or (dead? net link) (neg? left))        false
            (and (zero? left) (pos? (long wait-ms))) false
            :else (do (.wait ^Object monitor left)
                      (recur))))))))

;; -------------------------------------------------------------------------------------------------- connections

(defn- spawn!
  "Runs `f` on a thread that close joins. An IOException just means that the connection ended."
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
      (throw (IOException. "Invalid handshake frame.")))
    (let [frame (byte-array size)]
      (.putInt (wire/buffer frame) length)
      (.readFully in frame 4 length)
      frame)))

(defn- sender
  "The sender's name in a HELLO frame. It follows length u32, kind u8, group u16, \"QRTP\", min u16, max u16, cluster
  (u8, then 16 bytes unless 0) and node u64."
  ^String [^bytes hello]
  (let [in (wire/buffer hello)]
    (.position in 15)
    (when (pos? (.get in))
      (.position in (+ (.position in) 16)))
    (.position in (+ (.position in) 8))
    (String. (wire/take-blob in) java.nio.charset.StandardCharsets/UTF_8)))

(defn- pump!
  "Copies bytes between sockets, pausing while `link` is partitioned. Closes both when either ends."
  [net link ^Socket from ^Socket to]
  (with-open [_ from, _ to]
    (let [in (.getInputStream from), out (.getOutputStream to), chunk (byte-array chunk-bytes)]
      (loop []
        (let [n (.read in chunk)]
          (when (and (pos? n) (await-open net link 0))
            (.write out chunk 0 n)
            (recur)))))))

(defn- register!
  "Registers `socket` for `link`, and closes it if a concurrent `down!` or `close!` may have missed it."
  [{:keys [^ConcurrentHashMap links] :as net} ^Socket socket link]
  (.put links socket link)
  (when (dead? net link)
    (.close socket)))

(defn- connect! [^Socket socket port]
  (when-not port
    (throw (IOException. "The server is not listening yet.")))
  (.connect socket (InetSocketAddress. (InetAddress/getLoopbackAddress) (int port)) (int connect-ms))
  (.setTcpNoDelay socket true))

(defn- forget! [{:keys [^ConcurrentHashMap links]} ^Socket socket]
  (.close socket)
  (.remove links socket))

(defn- proxy!
  "Proxies the connection `caller` to the server `to` at `(port)`. It comes from `client`, or else from a server."
  [net {:keys [client to port]} ^Socket caller]
  (let [called (Socket.)]
    (try
      (.setTcpNoDelay caller true)
      (let [hello (if client (byte-array 0) (read-hello (.getInputStream caller)))
            from  (or client (sender hello))
            link  [from to]]
        (register! net caller link)
        (when (await-open net link hold-ms)
          (register! net called link)
          (connect! called (port))
          (.write (.getOutputStream called) ^bytes hello)
          (spawn! net (str to "-" from) (fn [] (pump! net [to from] called caller)))
          (pump! net link caller called)))
      (finally
        (forget! net caller)
        (forget! net called)))))

(defn- accept! [net {:keys [to] :as route} ^ServerSocket listener]
  (loop []
    (let [caller (.accept listener)]
      (register! net caller [nil to])
      (spawn! net (str "to-" to) (fn [] (proxy! net route caller)))
      (recur))))

(defn- listen! [{:keys [^ConcurrentHashMap listeners] :as net} k route]
  (let [listener (ServerSocket. 0 64 (InetAddress/getLoopbackAddress))]
    (.put listeners k listener)
    (spawn! net (str "at-" (:to route)) (fn [] (accept! net route listener)))))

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
      (listen! net server {:to server, :port #(get-in @(:state net) [:ports server])}))
    net))

(defn address
  "The address at which the others reach `server`."
  [{:keys [^ConcurrentHashMap listeners]} server]
  (str "127.0.0.1:" (.getLocalPort ^ServerSocket (.get listeners server))))

(defn client-address!
  "The address of the proxy from `client` to the client port of `server`, which is `(port)`. Opens it on first use."
  [{:keys [listeners] :as net} client server port]
  (locking listeners
    (when-not (contains? listeners [client server])
      (listen! net [client server] {:client client, :to server, :port port})))
  (address net [client server]))

(defn remove-client!
  "Closes the proxies of `client`."
  [{:keys [^ConcurrentHashMap listeners] :as net} client]
  (doseq [[k ^Closeable listener] listeners
          :when (and (vector? k) (= client (first k)))]
    (.remove listeners k)
    (.close listener))
  (change! net update :down conj client))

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
  "Isolates `server` without dropping data."
  [net server]
  (change! net update :paused conj server))

(defn resume! [net server]
  (change! net update :paused disj server))

(defn partition!
  "Replaces the current partition with `groups`, a collection of sets of servers."
  [net groups]
  (change! net assoc :groups groups))

(defn close!
  "Closes all ports and connections, and waits for the threads."
  [{:keys [^ConcurrentHashMap listeners ^Set threads] :as net}]
  (change! net assoc :closed? true)
  (run! (fn [^Closeable listener] (.close listener)) (.values listeners))
  (close-links! net (constantly true))
  (run! #(interrupts/join! % join-ms) (vec threads)))
