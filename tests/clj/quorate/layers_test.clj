(ns quorate.layers-test
  "Dependencies between the JVM's layers point one way. Clojure only forbids cycles between single namespaces, and only
  those that `ns` forms declare, so this reads the sources."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

;; From the bottom up: each layer may use only those before it. `impl` itself, `jni` and `http` are Java packages.

(def ^:private utilities
  "All of `impl` that the server may use."
  '[jni impl impl.version impl.reloadable impl.optional impl.failures impl.futures impl.log-queue impl.audit
    impl.per-node impl.printing])

(def ^:private library
  (into utilities '[impl.codec impl.engine impl.threads impl.tokens impl.config impl.machine impl.fluree impl.node
                    impl.kv impl.client impl.data impl.locks impl.queues impl.logs impl.replay impl.starting
                    raft kv data locks queues async backup replay impl.testing test spi]))

(def ^:private server '[http common ring tools load cli])

(def ^:private formats-and-entry-points
  "All of `ring` that the layers above it may use."
  '#{ring.json ring.store.keyspaces ring.formats.times ring.formats.values ring.formats.export-marks
     ring.config.split-keys ring.config.flags ring.main})

(def ^:private levels (zipmap (concat library server) (range)))

(defn- layer-of [lib]
  (let [[top below] (str/split (str lib) #"\.")]
    (symbol (if (and (= "impl" top) below (Character/isLowerCase (char (first below)))) (str top "." below) top))))

(defn- names-in
  "The namespaces, packages and classes that the Clojure `source` names, without `quorate.`: in any symbol, quoted or
  not, and in a string that is passed to something that loads code."
  [source]
  (let [ignored #"\\.|;.*|\"(?:[^\"\\]++|\\.)*+\"|:[\w./-]+"
        loading #"\((?:\S*(?:resolve|forName|/var)\S*|symbol|load)\s+\"/?quorate[./]([\w.-]+)"]
    (for [[_ loaded named] (re-seq (re-pattern (str loading "[^\"]*\"|" ignored "|quorate\\.([\\w.-]+)")) source)
          :when (or loaded named)]
      (symbol (or loaded named)))))

(defn- violation [user used]
  (let [from (layer-of user), to (layer-of used)]
    (cond
      (not (and (levels from) (levels to)))      :no-place-in-this-test
      (< (levels from) (levels to))              :upwards
      (or (= from to) (not-any? #{from} server)) nil

      (and (str/starts-with? (str to) "impl") (not-any? #{to} utilities)) :bypasses-spi
      (and (= 'ring to) (not (formats-and-entry-points used)))            :inside-the-server)))

(defn- sources
  "The files below `folder` that end in `ending`, by their paths within it."
  [^String folder ending]
  (into (sorted-map)
        (for [^File file (file-seq (File. folder))
              :when (str/ends-with? (.getName file) ending)]
          [(subs (str file) (inc (count folder))) (slurp file)])))

(defn- clojure-sources []
  (merge (sources "clj/src" ".clj") (sources "clj/server" ".clj")))

(defn- lib-of [path]
  (-> path (str/replace #"^quorate/|\.clj$" "") (str/replace "/" ".") (str/replace "_" "-") symbol))

(deftest namespaces-use-only-the-layers-below-them
  (let [all (clojure-sources)]
    (is (< 100 (count all)))
    (is (= [] (for [[path source] all
                    used  (distinct (names-in source))
                    :let  [why (violation (lib-of path) used)]
                    :when why]
                [(lib-of path) used why]))
        "Move the code down, or give its namespace a place in this test.")))

(defn- required-by
  "The namespaces that the `ns` form of `lib` requires, both without `quorate.`."
  [lib]
  (let [form (read-string (slurp (str "clj/src/quorate/" (str/replace (namespace-munge lib) "." "/") ".clj")))]
    (for [clause form
          :when (and (seq? clause) (#{:require :use} (first clause)))
          used  (names-in (pr-str clause))]
      used)))

(defn- loaded-by
  "A map from each namespace that requiring `lib` loads to a shortest chain of requires that leads to it."
  [lib]
  (loop [found {}, [chain & more] [[lib]]]
    (cond
      (nil? chain)         found
      (found (peek chain)) (recur found more)
      :else                (recur (assoc found (peek chain) chain)
                                  (into (vec more) (map #(conj chain %)) (required-by (peek chain)))))))

(def ^:private beyond-a-state-machine
  "Each stands for the namespaces below it too."
  '[impl.codec.keys impl.kv impl.data impl.locks impl.queues impl.logs
    impl.tokens impl.audit impl.client impl.config.client impl.replay impl.machine.archive])

(defn- beyond-a-state-machine? [lib]
  (some #(str/starts-with? (str lib ".") (str % ".")) beyond-a-state-machine))

(deftest quorate-raft-loads-only-what-a-state-machine-needs
  (let [loaded (loaded-by 'raft)]
    (is (contains? loaded 'impl.engine))
    (is (= [] (sort (vals (select-keys loaded (filter beyond-a-state-machine? (keys loaded))))))
        "Move the code up, pass a function down, or use quorate.impl.optional/deferred.")))

(deftest quorate-kv-loads-what-a-store-would-defer
  (let [deferred (set (for [source  (vals (sources "clj/src" ".clj"))
                            [_ lib] (re-seq #"\(deferred \S+ 'quorate\.([\w.-]+)/" source)]
                        (symbol lib)))]
    (is (= '[impl.replay.history] (remove (loaded-by 'kv) deferred)))))

(deftest the-library-jar-needs-nothing-from-the-server-jar
  (let [[_ pattern]  (re-find #"(?s)\(defn- server-file\?.*?#\"(.*?)\"" (slurp "dev/lein/maven_artifacts.clj"))
        server-file? #(some? (re-find (re-pattern pattern) %))]
    (is (= (keys (sources "clj/server" ".clj"))
           (filter #(some #{(layer-of (lib-of %))} server) (keys (clojure-sources)))))
    (is (= [] (filter server-file? (keys (sources "clj/src" ".clj")))))
    (is (= ["quorate/cli.clj" "quorate/load.clj" "quorate/ring.clj"]
           (remove server-file? (keys (sources "clj/server" ".clj"))))
        "Only these entry points are in the wrong jar, because two modules cannot share the package quorate.")
    (is (= ["quorate/java/Clj.java" "quorate/java/HttpApi.java"]
           (for [[path source] (sources "clj/java" ".java")
                 :when (not (server-file? path))
                 :when (re-find (re-pattern (str "(import |\")quorate\\.(" (str/join "|" server) ")\\b")) source)]
             path))
        "Only HttpApi needs the server, and Clj says so if it is missing.")))

(deftest every-way-to-use-a-namespace-is-seen
  (are [source used] (= used (names-in source))
    "(ns a (:require [quorate.kv :as kv]))"                 '[kv]
    "(:import (quorate.impl.node Inside))"                  '[impl.node]
    "(requiring-resolve 'quorate.ring.main/serve)"          '[ring.main]
    "(Vars/resolve \"quorate.cli\" \"-main\") quorate.kv/x" '[cli kv]
    "(resolve (symbol \"quorate.load/-main\"))"             '[load]
    "\\\" \\; (quorate.spi/f)"                              '[spi]
    "\"see \\\"quorate.kv\\\"\" ::a :quorate.kv/k ; quorate.kv" [])
  (are [user used why] (= why (violation user used))
    'impl.data.cache 'impl.node.claims   nil
    'impl.node       'impl.data.cache    :upwards
    'spi             'common.text        :upwards
    'ring.handler    'impl.node          :bypasses-spi
    'tools.csv       'ring.cluster       :inside-the-server
    'impl.unknown    'impl.codec         :no-place-in-this-test))
