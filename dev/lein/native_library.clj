(ns leiningen.native-library
  "The Leiningen task `native-library`: builds the shared library that the JVM loads, if its sources are newer.

  It runs before every task that starts a JVM of the project (`:prep-tasks` in project.clj), so it must be fast when
  there is nothing to build: it compares the newest source with a stamp file of the last build."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [leiningen.core.main :as main])
  (:import (java.io BufferedReader File IOException)))

(def ^:private quiet-ms
  "Cargo's output is shown only if the build takes longer than this."
  4000)

(defn- cargo-target ^File [root]
  (let [named (System/getenv "CARGO_TARGET_DIR")]
    (cond (str/blank? named)                  (io/file root "target")
          (.isAbsolute (io/file named))       (io/file named)
          :else                               (io/file root named))))

(defn- profile
  "Cargo's profile: `QUORATE_PROFILE`, or else the one that the tests use, which builds in half the time. `release` is
  fully optimised; `make jar` and the benchmarks use it."
  []
  (let [named (System/getenv "QUORATE_PROFILE")]
    (if (str/blank? named) "checks" named)))

(defn- given
  "The library that `QUORATE_LIBRARY` names, which is used without a build. Nil if the variable is not set."
  []
  (let [named (System/getenv "QUORATE_LIBRARY")]
    (when-not (str/blank? named) (io/file named))))

(defn library-path
  "The absolute path of the library for the project in the folder `root`: `QUORATE_LIBRARY`, or the one that Cargo
  builds."
  [root]
  (.getAbsolutePath ^File (or (given) (io/file (cargo-target root) (profile) (System/mapLibraryName "quorate")))))

(defn jvm-options
  "The options for JVMs of the project in the folder `root`: the library's path, permission to load it, and one log
  line per event on stderr."
  [root]
  [(str "-Dquorate.library=" (library-path root))
   "--enable-native-access=ALL-UNNAMED"
   (str "-Djava.util.logging.config.file="
        (.getAbsolutePath (io/file root "clj/resources/quorate/logging.properties")))
   "-Dclojure.tools.logging.factory=clojure.tools.logging.impl/jul-factory"])

(defn- sources
  "The files that the library is built from."
  [root]
  (concat [(io/file root "Cargo.toml") (io/file root "Cargo.lock")]
          (filter #(.isFile ^File %) (file-seq (io/file root "native")))))

(defn- variant
  "Identifies a build. Other Cargo commands write the same file, possibly with other features."
  [root features]
  (pr-str features (.lastModified (io/file (library-path root)))))

(defn- up-to-date? [root features ^File stamp]
  (and (.exists (io/file (library-path root)))
       (.exists stamp)
       (= (variant root features) (slurp stamp))
       (<= (transduce (map #(.lastModified ^File %)) max 0 (sources root))
           (.lastModified stamp))))

(defn- show [lines]
  (binding [*out* *err*]
    (run! println lines)
    (flush)))

(defn- relay
  "Reads Cargo's output to its end. Holds it back for `quiet-ms`, then shows it. Returns the lines still held back."
  [^BufferedReader output]
  (let [loud-from (+ (System/currentTimeMillis) quiet-ms)]
    (loop [held []]
      (if-let [line (.readLine output)]
        (cond (< (System/currentTimeMillis) loud-from) (recur (conj held line))
              (seq held)                               (do (show (cons "Building the native library:" held))
                                                           (show [line])
                                                           (recur []))
              :else                                    (do (show [line]) (recur [])))
        held))))

(defn- no-cargo [root]
  (main/abort (str "The native library must be built, but cargo is not on the PATH. Install Rust, or put a library at "
                   (library-path root) ".")))

(defn- features-of
  "With the profile of the tests, also their features, so that `make test` does not compile the engine again."
  [project]
  (cond-> (vec (:cargo-features project))
    (= "checks" (profile)) (conj "quorate-engine/like-tests")))

(defn- start-cargo ^Process [root features]
  (try
    (-> (ProcessBuilder. ^java.util.List
                         ["cargo" "build" "--profile" (profile) "--locked" "-p" "quorate-bridge"
                          "--features" (str/join "," features)])
        (.directory (io/file root))
        (.redirectErrorStream true)
        (.redirectInput (io/file "/dev/null"))
        (.start))
    (catch IOException _ (no-cargo root))))

(defn- build! [root features ^File stamp]
  (let [began  (System/currentTimeMillis)
        cargo  (start-cargo root features)
        held   (with-open [output (io/reader (.getInputStream cargo))] (relay output))
        status (.waitFor cargo)]
    (when (= 127 status) (no-cargo root))
    (when-not (zero? status)
      (show held)
      (main/abort "The native library could not be built. Cargo's messages are above."))
    ;; The stamp has the time when the build began, so sources that were saved during the build are newer.
    (io/make-parents stamp)
    (spit stamp (variant root features))
    (.setLastModified stamp began)))

(defn native-library
  "Build the native library (cargo build) if its sources have changed, unless QUORATE_LIBRARY names one."
  [project & _]
  (let [root  (:root project)
        stamp (io/file (cargo-target root) (profile) "quorate-library.stamp")]
    (if-let [^File library (given)]
      (when-not (.isFile library)
        (main/abort (str "QUORATE_LIBRARY names " library ", which does not exist. Unset it to build the library.")))
      (when-not (up-to-date? root (features-of project) stamp)
        (build! root (features-of project) stamp)))))
