(ns bench.waiting
  "Measures the memory of a server with idle connections and with clients that wait for changes, and how long a change
  takes to reach all of those."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers])
  (:import (java.net InetSocketAddress)
           (java.nio ByteBuffer)
           (java.nio.channels SelectionKey Selector SocketChannel)))

(set! *warn-on-reflection* true)

(def defaults {:idle 1000, :watchers 10000})

(def quick {:idle 10, :watchers 100})

(defn- memory!
  "Records the resident memory after a full garbage collection."
  [server variant]
  (process/execute! ["jcmd" (process/pid server) "GC.run"])
  (Thread/sleep 1000)
  (harness/row! {:system "quorate http", :variant variant, :value (:memory_mib (process/memory server)), :unit "MiB"}))

(defn- connect
  "A connection on which `request` was sent."
  [{:keys [http]} ^String request]
  (doto (SocketChannel/open (InetSocketAddress. "127.0.0.1" (int http)))
    (.write (ByteBuffer/wrap (.getBytes request)))))

(defn await-answers
  "Waits until each of `channels` has something to read."
  [channels]
  (with-open [selector (Selector/open)]
    (doseq [^SocketChannel channel channels]
      (.configureBlocking channel false)
      (.register channel selector SelectionKey/OP_READ))
    (loop [left (count channels)]
      (when (pos? left)
        (.select selector 30000)
        (let [ready (.selectedKeys selector), n (count ready)]
          (when (zero? n)
            (throw (ex-info (str left " clients got no answer.") {})))
          (run! #(.cancel ^SelectionKey %) ready)
          (.clear ready)
          (.selectNow selector)
          (recur (- left n)))))))

(defn start-waiting
  "`n` connections that wait for the next [[change!]]."
  [server n]
  (let [revision (second (re-find #"\"next\":(\d+)" (slurp (str "http://127.0.0.1:" (:http server) "/_changes"))))
        request  (str "GET /_changes?prefix=watched&wait=20&after=" revision " HTTP/1.1\r\nHost: localhost\r\n\r\n")]
    (vec (repeatedly n #(connect server request)))))

(defn change! [server]
  (let [request "PUT /watched HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv"]
    (with-open [^SocketChannel channel (connect server request)]
      (await-answers [channel]))))

(defn measure! [{:keys [idle watchers]}]
  (let [[server] (servers/start! :quorate :size 1, :jvm ["-Xmx1g"]
                                 :environment {"HTTP_CONNECTIONS" (* 2 (max idle watchers)), "HTTP_IDLE_MS" 600000})]
    (servers/await-health server)
    (memory! server "no clients")
    (let [connections (vec (repeatedly idle #(connect server "")))]
      (memory! server (str idle " idle connections"))
      (run! #(.close ^SocketChannel %) connections))
    (let [clients (start-waiting server watchers)]
      (Thread/sleep 3000)
      (memory! server (str watchers " waiting clients"))
      (change! server)
      (harness/row! {:system "quorate http", :variant (str "a change reaches " watchers " clients")
                     :seconds (harness/seconds #(await-answers clients))}))))
