(ns quorate.cluster.machines
  "Runs each server of `quorate.cluster.manifests` with its own loopback address and directory tree."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]
            [quorate.common.certificates :as certificates])
  (:import (java.io Closeable)
           (java.net Socket)
           (org.apache.hc.core5.http.config Http1Config)
           (org.apache.hc.core5.http.impl.io DefaultBHttpClientConnection HttpRequestExecutor)
           (org.apache.hc.core5.http.io.entity EntityUtils)
           (org.apache.hc.core5.http.message BasicClassicHttpRequest)
           (org.apache.hc.core5.http.protocol HttpCoreContext)))

(set! *warn-on-reflection* true)

(defn- sh! [& words]
  (let [{:keys [exit err]} (apply shell/sh words)]
    (assert (= 0 exit) err)))

(defn- install! [folder root {:keys [writable mounts]}]
  (run! #(.mkdirs (io/file (str root %))) writable)
  (doseq [[target source] mounts]
    (io/copy (io/file folder source) (doto (io/file (str root target)) io/make-parents)))
  (doto (io/file root "opt/quorate/bin/quorate")
    io/make-parents
    (spit (str "#!/bin/sh\nexec '" (str/join "' '" (process/java-with-library)) "' $JAVA_OPTS -cp '"
               (process/classpath) "' quorate.cli.Main \"$@\"\n"))
    (.setExecutable true)))

(defn- machine [folder [port client-port] number {:keys [env host] :as server}]
  (let [root  (str folder "/" host)
        ip    (str "127.0.0." (+ 11 (long number)))
        local #(some-> % (str/replace #"\b2?3000\b|0\.0\.0\.0|(?<=^|=)/"
                                      {"3000" (str port), "23000" (str client-port)
                                       "0.0.0.0" ip, "/" (str root "/")}))]
    (install! folder root server)
    (-> server
        (update :command #(cons "env" (map local %)))
        (update :ready local)
        (update :alive local)
        (assoc :name (env "NAME"), :ip ip, :port port, :trust (certificates/trusting (str folder "/tls/ca.crt"))
               :env (assoc (update-vals env local)
                           "PATH" (str root "/opt/quorate/bin:" (System/getenv "PATH"))
                           "LD_PRELOAD" (str folder "/resolver.so"), "TEST_HOSTS" (str folder "/hosts"))))))

(defn prepare
  "Runs the setup in `folder` and returns the machines. Their names do not resolve yet."
  [folder {:keys [setup servers]}]
  (sh! "cc" "-shared" "-fPIC" "-o" (str folder "/resolver.so") "tests/cluster/quorate/cluster/resolver.c" "-ldl")
  (sh! "cp" "dev/dist/make-certs.sh" folder)
  (sh! "sh" "-c" (str "mkdir hosts && " setup) :dir folder)
  (vec (map-indexed (partial machine folder (clusters/server-ports 2)) servers)))

(defn run-job
  "Runs `job`, which is described like a server, on a machine of its own beside `cluster`. Returns the result of
  `shell/sh`, and the job's first writable `:directory`."
  [folder cluster job]
  (let [{:keys [command env]} (machine folder [(:port (first cluster))] (count cluster) job)]
    (assoc (apply shell/sh "timeout" "5m" (concat command [:env env]))
           :directory (io/file (str folder "/" (:host job) (first (:writable job)))))))

(defn publish!
  "Makes the machine's name resolve."
  [{:keys [host ip env]}]
  (sh! "ln" "-s" ip (str (env "TEST_HOSTS") "/" host)))

(defn launch [{:keys [env command]}]
  (process/launch env :command command))

(defn passes?
  "Whether the `probe`, `:ready` or `:alive`, succeeds."
  [machine probe]
  (= 0 (:exit (shell/sh "sh" "-c" (probe machine) :env (:env machine)))))

(defn connect
  "An HTTPS connection. Unlike the JDK's clients, it never retries a request."
  ^Closeable [{:keys [^String ip port host trust]}]
  (let [socket (doto (Socket. ip (int port)) (.setSoTimeout 90000) (.setTcpNoDelay true))]
    (doto (DefaultBHttpClientConnection. Http1Config/DEFAULT)
      (.bind ^Socket (certificates/handshake trust socket host)))))

(defn exchange
  "Sends a request without a body. Returns `{:status :text :close?}`."
  [connection token ^String method ^String path]
  (let [request (doto (BasicClassicHttpRequest. method path) (.setHeader "Host" "localhost"))]
    (some->> token (str "Bearer ") (.setHeader request "Authorization"))
    (let [response (.execute (HttpRequestExecutor.) request connection (HttpCoreContext/create))]
      {:status (.getCode response)
       :text   (some-> (.getEntity response) EntityUtils/toString)
       :close? (= "close" (some-> (.getFirstHeader response "Connection") .getValue))})))
