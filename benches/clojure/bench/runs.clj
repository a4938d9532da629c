(ns bench.runs
  "Options, cleanup and saved results for benchmarks that can be run one system at a time."
  (:require [bench.harness :as harness]
            [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File)
           (java.lang ProcessHandle)))

(set! *warn-on-reflection* true)

(defn- subset-of [choices]
  (fn [text]
    (let [wanted (distinct (str/split text #","))]
      (when-not (every? (set choices) wanted)
        (throw (IllegalArgumentException. ^String text)))
      wanted)))

(defn options
  "Parses `args`. An option's default is a number, false for a flag, or all of its choices. `--quick` applies `quick`."
  [defaults quick args]
  (let [parsers (update-vals defaults #(cond (number? %) harness/number, (false? %) true, :else (subset-of %)))
        given   (harness/options (assoc parsers "--quick" true) args)]
    (merge defaults (when (given "--quick") quick) given)))

(defn kill-children! []
  (doseq [^ProcessHandle child (.toList (.children (ProcessHandle/current)))]
    (.destroyForcibly child)
    @(.onExit child)))

(defn each-system!
  "Calls `(f system directory)` for each system, even if an earlier one throws. True if none did."
  [systems f]
  (let [dir    (.getAbsoluteFile (harness/temporary-directory))
        clean! #(do (kill-children!) (harness/delete-tree! dir))
        passes #(try (.mkdirs dir)
                     (f % dir)
                     true
                     (catch Exception e
                       (println % "FAILED:" (str e))
                       false)
                     (finally (clean!)))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable clean!))
    (every? true? (mapv passes systems))))

(defn check-storage!
  "Throws unless there is a fjall store below `dir` exactly if `system` is fjall."
  [system dir]
  (when-not (= (= "fjall" system) (boolean (some #(re-matches #"fjall-\d+" (.getName ^File %)) (file-seq dir))))
    (throw (ex-info (str "The store in " dir " is not " system ". Check QUORATE_LIBRARY and QUORATE_CLASSPATH.") {}))))

(defn file
  "An output file. Smoke tests have their own."
  ^File [part options extension]
  (doto (io/file "target" "bench" (str part (when (options "--quick") "-quick") "." extension))
    io/make-parents))

(defn saved
  "The latest figures in `log` that were measured with `settings`, by system and case."
  [^File log settings]
  (->> (when (.exists log) (edn/read-string (str "[" (slurp log) "]")))
       (filter #(= settings (:settings %)))
       (reduce #(assoc-in %1 [(:system %2) (:case %2)] (:figures %2)) {})))

(defn save!
  "Appends `figures` to `log`. Nil withdraws earlier ones, so that a failed run cannot report them."
  [log settings system case figures]
  (when figures (println system case (pr-str figures)))
  (spit log (prn-str {:system system, :case case, :figures figures, :settings settings, :at (java.util.Date.)
                      :load-average (harness/load-average)})
        :append true))
