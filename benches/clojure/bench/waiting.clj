(ns bench.waiting
  "Memory of a ring server with connections that do nothing, and with clients that wait for changes of a key each.

      lein with-profile +bench run -m bench.waiting [IDLE WATCHERS]          ; 1000 10000

  Prints the resident memory after a full garbage collection, and how long a change takes to reach all who wait for it."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str])
  (:import (java.io File)
           (java.lang ProcessBuilder$Redirect)
           (java.net InetSocketAddress)
           (java.nio ByteBuffer)
           (java.nio.channels SelectionKey Selector SocketChannel)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util List Map)))

(set! *warn-on-reflection* true)

(def ^:private port 23900)

(defn- start! ^Process [^File folder]
  (let [property #(System/getProperty %)
        command  [(str (property "java.home") "/bin/java")
                  (str "-Dquorate.library=" (property "quorate.library")) "-Xmx1g"
                  "-cp" (property "java.class.path") "clojure.main" "-m" "quorate.ring.main" "server"]
        builder  (ProcessBuilder. ^List command)]
    (.putAll ^Map (.environment builder) {"PORT" (str port), "DATA_DIR" (str (io/file folder "data"))
                                          "HTTP_CONNECTIONS" "20000", "HTTP_IDLE_MS" "600000"})
    (-> builder
        (.redirectErrorStream true)
        (.redirectOutput (ProcessBuilder$Redirect/to (io/file folder "log")))
        (.start))))

(defn- curl [& arguments]
  (:out (apply shell/sh "curl" "-s" arguments)))

(defn- url [path]
  (str "http://127.0.0.1:" port path))

(defn- memory-mib
  "The resident memory of `process` after a full garbage collection."
  [^Process process]
  (shell/sh "jcmd" (str (.pid process)) "GC.run")
  (Thread/sleep 1000)
  (quot (long (parse-long (second (re-find #"VmRSS:\s+(\d+)"
                                           (:out (shell/sh "cat" (str "/proc/" (.pid process) "/status"))))))) 1024))

(defn- connect
  "Open connections to the server, each with a request in it unless `request` is nil."
  [n request]
  (vec (for [i (range n)]
         (let [channel (SocketChannel/open (InetSocketAddress. "127.0.0.1" (int port)))]
           (when request
             (.write channel (ByteBuffer/wrap (.getBytes ^String (request i)))))
           channel))))

(defn- answered
  "Waits until all `channels` have an answer; the time that took, in ms."
  [channels]
  (let [selector (Selector/open)
        began    (System/nanoTime)]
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
          (recur (- left n)))))
    (quot (- (System/nanoTime) began) 1000000)))

(defn- bench! [process idle watchers]
  (println (str (memory-mib process) " MiB of memory without clients"))
  (let [connections (connect idle nil)]
    (println (str (memory-mib process) " MiB with " idle " idle connections"))
    (run! #(.close ^SocketChannel %) connections))
  (let [revision (second (re-find #"\"next\":(\d+)" (curl (url "/_changes"))))
        clients  (connect watchers (fn [i] (str "GET /_changes?prefix=watched&wait=20&after=" revision
                                                " HTTP/1.1\r\nHost: localhost\r\nX-Client: " i "\r\n\r\n")))]
    (Thread/sleep 3000)
    (println (str (memory-mib process) " MiB with " watchers " clients that wait for changes"))
    (curl "-X" "PUT" "-d" "v" (url "/watched"))
    (println (str "a change reached all of them in " (answered clients) " ms"))))

(defn -main [& [idle watchers]]
  (let [folder  (.toFile (Files/createTempDirectory "quorate-bench" (make-array FileAttribute 0)))
        process (start! folder)]
    (try
      (while (not= "ok" (str/trim (str (curl (url "/_health")))))
        (Thread/sleep 100))
      (bench! process (parse-long (or idle "1000")) (parse-long (or watchers "10000")))
      (finally
        (.destroyForcibly process)
        (.waitFor process)
        (run! #(io/delete-file % true) (reverse (file-seq folder)))
        (shutdown-agents)))))
