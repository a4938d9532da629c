(ns quorate.test-runner
  "One of the JVMs in which dev/test.sh runs the tests of tests/clj and tests/cluster. They share a directory, where
  each takes the next free namespace and records one result for each test. tests/README.md describes names and rules."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :as test]
            [quorate.skips :as skips])
  (:import (java.io File)
           (java.lang ProcessHandle)
           (java.util Timer TimerTask)))

(set! *warn-on-reflection* true)

;; ---------------------------------------------------------------------------------------------------- selection

(defn parse-rules
  "Maps each prefix in `text` to whether it selects tests or, after an exclamation mark, deselects them."
  [text]
  (into {} (for [word (re-seq #"\S+" (str/replace text #"#.*" ""))]
             (if (str/starts-with? word "!") [(subs word 1) false] [word true]))))

(defn selects?
  "Whether `rules` select the test `id`. The longest matching prefix decides."
  [rules id]
  (boolean (some->> (keys rules) (filter #(str/starts-with? id %)) seq (apply max-key count) rules)))

(defn- namespaces [root]
  (for [^File file (sort (file-seq (io/file root)))
        :let       [[_ path] (re-matches #"(.*_test)\.clj" (str file))]
        :when      path]
    (symbol (str/escape (subs path (count root)) {\/ \., \_ \-}))))

(defn- client-suites
  "The suites that run again through clients. Only those of standalone servers run without being asked for."
  [rules]
  (for [topology [:server :embedded :partitioned]
        :let     [prefix (str "clients/" (name topology) "/")]
        :when    (or (= :server topology) (some #(str/starts-with? % (str "clients/" (name topology))) (keys rules)))
        suite    (read-string (slurp (io/resource "quorate/connect/suites.edn")))]
    {:prefix    (str prefix suite "/")
     :namespace suite
     :applies?  (comp not :members-only meta)
     :run!      #((requiring-resolve 'quorate.connect.suites/run-vars!) topology %)}))

(defn- suites
  "Server processes need much processor time, and the other tests mostly wait. So only the first JVM begins with them."
  [rules first-jvm?]
  (let [in (fn [root]
             (for [suite (namespaces root)]
               {:prefix (str suite "/"), :namespace suite, :applies? any?, :run! test/test-vars}))]
    (if first-jvm?
      (concat (in "tests/cluster/") (client-suites rules) (in "tests/clj/"))
      (concat (in "tests/clj/") (client-suites rules) (reverse (in "tests/cluster/"))))))

;; ------------------------------------------------------------------------------------------------------ results

(defn- file-name [id]
  (str/replace id #"[^\w.-]" "_"))

(defn- record!
  "Appends a result. The other JVMs append to the same file, so this writes the line at once."
  [directory {:keys [id began failures skip]}]
  (let [status (cond (seq failures) "failed", skip "skipped", :else "passed")
        ms     (quot (- (System/nanoTime) (long began)) 1000000)]
    (when (seq failures)
      (spit (io/file directory "failures" (file-name id)) (str "FAIL " id (str/join failures)) :append true))
    (spit (io/file directory "results") (str (str/join "\t" [status ms id skip]) "\n") :append true)))

(defn- outside-a-test
  "The state between tests. What fails now is the loading of the namespace, a fixture or a test's leftover thread."
  [prefix]
  {:id (str prefix "fixture"), :prefix prefix, :began (System/nanoTime)})

(defn- finish!
  "Records the current test, or the failures since the last one."
  [directory current]
  (let [[ended] (swap-vals! current (comp outside-a-test :prefix))]
    (when (or (:test? ended) (seq (:failures ended)))
      (record! directory ended))))

(defn- recording
  "Wraps `report`. It keeps its state in an atom, because clojure.test does not count failures on other threads."
  [report directory current]
  (fn [{:keys [type] :as event}]
    (case type
      :begin-test-var (let [test-name (:name (meta (:var event)))
                            began     (:began @current)] ; so that a fixture's time counts
                        (finish! directory current)
                        (swap! current #(assoc % :id (str (:prefix %) test-name), :test? true, :began began))
                        (println (:id @current)))
      :end-test-var   (finish! directory current)
      ::skips/skip    (swap! current assoc :skip (:reason event))
      (:fail :error)  (let [text (with-out-str (binding [test/*test-out* *out*] (report event)))]
                        (println text)
                        (swap! current update :failures (fnil conj []) text))
      (report event))))

;; ------------------------------------------------------------------------------------------------------ running

(defn- end-children! []
  (run! #(.destroyForcibly ^ProcessHandle %) (.toList (.descendants (ProcessHandle/current)))))

(defn- thread-dump []
  (str/join (for [[^Thread thread frames] (Thread/getAllStackTraces)]
              (str "\n" (.getName thread) (str/join (map #(str "\n    " %) frames))))))

(defn- halt-if-hung!
  "A hung test cannot be stopped safely, so it ends this JVM. The others take the remaining namespaces."
  [directory current limit-s]
  (let [check (proxy [TimerTask] []
                (run []
                  (when (< (* 1e9 (long limit-s)) (- (System/nanoTime) (long (:began @current))))
                    (record! directory (assoc @current :failures [(str " took over " limit-s " s." (thread-dump))]))
                    (end-children!)
                    (.halt (Runtime/getRuntime) 1))))]
    (.schedule (Timer. "test-timeout" true) ^TimerTask check 1000 1000)))

(defn- run-suite! [selected? {:keys [prefix applies? run!], suite :namespace}]
  (try
    (require suite)
    (some->> (vals (ns-interns suite))
             (filter #(and (:test (meta %)) (applies? %) (selected? (str prefix (:name (meta %))))))
             (sort-by (comp :line meta))
             seq
             run!)
    (catch Throwable t
      (test/do-report {:type :error, :message (str "Failed to load or set up " suite "."), :actual t}))))

(defn -main
  "Runs the tests that the file `rules` in `directory` selects or, if `tier` is \"rest\", all others."
  [directory tier limit-s number]
  (let [rules     (parse-rules (slurp (io/file directory "rules")))
        selected? (cond-> (partial selects? rules) (= "rest" tier) complement)
        current   (atom (outside-a-test ""))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable end-children!))
    (alter-var-root #'test/report recording directory current)
    (halt-if-hung! directory current (parse-long limit-s))
    (doseq [{:keys [prefix] :as suite} (suites rules (= "1" number))
            :when (or (selected? prefix) (some #(and (str/starts-with? % prefix) (selected? %)) (keys rules)))
            :when (.createNewFile (io/file directory "taken" (file-name prefix)))]
      (reset! current (outside-a-test prefix))
      (run-suite! selected? suite)
      (finish! directory current))
    ;; The exit status only tells dev/test.sh that this JVM got to its end.
    (System/exit 0)))
