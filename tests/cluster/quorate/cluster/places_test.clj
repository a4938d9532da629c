(ns quorate.cluster.places-test
  "Unusual paths and addresses: non-ASCII letters, a temporary directory mounted noexec, other loopback addresses."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]
            [quorate.skips :as skips])
  (:import (java.io File)
           (java.nio.file Files Path StandardCopyOption)
           (java.util List Map)))

(set! *warn-on-reflection* true)

(deftest a-place-that-cannot-be-read-is-no-other-place
  (nodes/with-folder
    (fn [folder]
      (let [[port]    (clusters/server-ports 1)
            variables {"PORT" port, "DATA_DIR" (str folder "/Gr\u00f6\u00dfe")}
            [server]  (nodes/start (assoc variables "LC_ALL" "C.UTF-8"))]
        (is (= 201 (:status (http/put server "/k" "v"))))
        (process/terminate server)
        (let [lost (process/launch (assoc variables "LC_ALL" "C"))]
          (is (= 1 (process/wait-exit lost 60)) (process/report lost))
          (is (re-find #"^DATA_DIR is .*start it with LC_ALL=C\.UTF-8" (process/err-text lost))))
        (is (= ["Gr\u00f6\u00dfe"] (vec (.list (File. ^String folder)))) "nothing was made beside it")
        (is (= "v" (:text (http/fetch (nodes/restart server) "/k"))))))))

(defn- load-from-jar
  "The output of a JVM that loads the native library from its class path with `directory` as the temporary directory.
  `before` is an optional command that runs the JVM."
  [folder directory before]
  (let [inside  (File. (str folder "/native/linux-x86_64/libquorate.so"))
        _       (.mkdirs (.getParentFile inside))
        _       (Files/copy (Path/of (System/getProperty "quorate.library") (make-array String 0)) (.toPath inside)
                            ^"[Ljava.nio.file.CopyOption;" (into-array [StandardCopyOption/REPLACE_EXISTING]))
        command (concat before
                        process/java
                        ["-Djava.library.path=/nowhere" (str "-Djava.io.tmpdir=" directory)
                         "-cp" (str (process/classpath) ":" folder) "clojure.main" "-e"
                         "(print (try (quorate.jni.NativeLibrary/load)
                                      (catch quorate.jni.QuorateException e (ex-message e))))"])
        builder (doto (ProcessBuilder. ^List (vec command))
                  (.redirectErrorStream true))]
    (.remove ^Map (.environment builder) "JAVA_TOOL_OPTIONS")
    (slurp (.getInputStream (.start builder)))))

(deftest a-temporary-directory-that-will-not-do
  (nodes/with-folder
    (fn [folder]
      (let [work  (str folder "/tmp")
            mount (fn [options] ["unshare" "-m" "sh" "-c"
                                 (str "mount -t tmpfs -o " options " tmpfs \"$0\" 2>&1 && exec \"$@\"") work])]
        (.mkdirs (File. work))
        (is (= "jar:native/linux-x86_64/libquorate.so" (load-from-jar folder work [])))
        (is (empty? (.list (File. work))) "no copy is left")
        (is (re-find #"no such directory; name another directory with -Djava.io.tmpdir"
                     (load-from-jar folder "/nowhere" [])))
        (if (zero? (.waitFor (.start (ProcessBuilder. ^List (conj (mount "noexec") "true")))))
          (doseq [[options sentence] [["noexec" #"mounted noexec.*-Djava\.io\.tmpdir=PATH"]
                                      ["size=64k" #"No space left on device.*-Djava\.io\.tmpdir=PATH"]
                                      ["ro" #"Read-only file system.*-Djava\.io\.tmpdir=PATH"]]]
            (is (re-find sentence (load-from-jar folder work (mount options))) options))
          (skips/skip! "noexec, full and read-only directories (mounting needs root)"))))))

(deftest each-address-of-loopback-is-itself
  (nodes/with-folder
    (fn [folder]
      (testing "three servers on one port, each with an address of its own"
        (let [[port]  (clusters/server-ports 1)
              hosts   ["127.0.0.1" "127.0.0.2" "127.0.0.3"]
              start   (fn [host] {"HOST" host, "PORT" port, "DATA_DIR" (str folder "/" host)
                                  "CLUSTER" (str/join "," (for [other hosts :when (not= other host)]
                                                            (str "http://" other ":" port)))})
              servers (apply nodes/start (map start hosts))]
          (is (= 201 (:status (http/put (first servers) "/k" "v"))))
          (is (nodes/everywhere? servers "/k" "v"))
          (run! process/terminate servers)))
      (testing "an address of IPv6, also for a directory from when it was taken for 127.0.0.1"
        (let [[port other] (clusters/server-ports 2)
              [former]     (nodes/start {"PORT" port, "DATA_DIR" (str folder "/six")})
              _            (http/put former "/k" "six")
              _            (process/terminate former)
              one          (nodes/restart former "HOST" "::1")
              [two]        (nodes/start {"HOST" "[::1]", "PORT" other, "DATA_DIR" (str folder "/other"), "JOIN" "true"
                                         "CLUSTER" (str "http://[::1]:" port)})]
          (is (= "six" (:text (http/fetch one "/k")) (:text (http/fetch two "/k")))))))))
