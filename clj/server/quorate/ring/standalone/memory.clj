(ns quorate.ring.standalone.memory
  "Derives the standalone server's budget for native memory from the limit of its cgroup."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.text :as text]
            [quorate.ring.config.settings :as settings])
  (:import (java.io BufferedReader File FileReader IOException)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const mib 1048576)

(def ^:private ^:const unlimited "Version 1 reports no limit as a number beyond this." (bit-shift-left 1 60))

(def ^:private ^:const jvm-bytes "The JVM's classes, compiled code, compilers and threads." (* 160 mib))

(defn- lines
  "Those of `file`, or nil if it cannot be read. `slurp` fails on some files of the kernel."
  [^File file]
  (try (with-open [reader (BufferedReader. (FileReader. file))]
         (vec (line-seq reader)))
       (catch IOException _ nil)))

(defn- lists-memory? [controllers]
  (some #{"memory"} (str/split controllers #",")))

(defn- own-cgroups
  "The path of this process in the hierarchies that can limit memory, by their type of file system."
  [root]
  (into {} (for [line  (lines (io/file root "proc/self/cgroup"))
                 :let  [[_ controllers path] (re-matches #"\d+:([^:]*):(/.*)" line)]
                 :when (and path (or (= "" controllers) (lists-memory? controllers)))]
             [(if (= "" controllers) "cgroup2" "cgroup") path])))

(defn limit-files
  "The files with the memory limits of this process's cgroup and its visible ancestors, innermost first. `root` is the
  root of the file system."
  [root]
  (let [own   (own-cgroups root)
        steps #(vec (re-seq #"[^/]+" %))]
    (for [line  (lines (io/file root "proc/self/mountinfo"))
          :let  [[_ top mount kind options] (re-matches #"(?:\S+ ){3}(\S+) /(\S*) .* - (\S+) \S+ (\S+)" line)]
          :when (and (own kind) (or (= "cgroup2" kind) (lists-memory? options)))
          ;; A container mounts only its own part of the hierarchy.
          :let  [[above below] (split-at (count (steps top)) (steps (own kind)))]
          :when (= (steps top) above)
          path  (reverse (reductions conj [] below))]
      (apply io/file root mount (conj path (if (= "cgroup2" kind) "memory.max" "memory.limit_in_bytes"))))))

(defn- limits-in
  "The limit in `file`. In version 1, the statistics beside it also have that of ancestors which are not visible."
  [^File file]
  (cons (first (lines file))
        (for [line (when (= "memory.limit_in_bytes" (.getName file)) (lines (io/file (.getParent file) "memory.stat")))]
          (second (re-matches #"hierarchical_memory_limit (\d+)" line)))))

(defn limit
  "The memory limit of this process in bytes, or nil if it has none."
  [root]
  (some->> (limit-files root)
           (mapcat limits-in)
           (keep #(some-> % parse-long))
           (filter #(< (long %) unlimited))
           seq
           (apply min)))

(defn budget
  "The `:bytes` of native memory that fit under `limit` beside a `heap`, and a `:warning` if they do not fit. The
  garbage collector takes up to an eighth of the heap again. A third of the rest is left to the kernel, and to the gaps
  that malloc leaves between millions of small blocks."
  [^long limit ^long heap]
  (let [least (long (first (:range (settings/all "QUORATE_NATIVE_MEMORY_BYTES"))))
        left  (- limit heap (quot heap 8) jvm-bytes)]
    ;; Half of the smallest budget is fixed tables, which leave no gaps.
    (if (<= least (* 7 (quot left 8)))
      {:bytes (max least (* 2 (quot left 3)))}
      {:bytes   least
       :warning (text/fmt (str "Warning: a heap of %d MiB leaves too little of the memory limit of %d MiB, so the "
                               "server uses its smallest caches and may be killed. Lower -Xmx or raise the limit.")
                          (quot heap mib) (quot limit mib))})))

(defn within-limit
  "Adds the process's limit, if it has one, to the `:config`, so that the engine abandons a compaction or split that
  would exceed it. Unless there is a budget, it also derives one, and adds its warning to the `:warnings`. Only such a
  budget may be exceeded, to keep the documented sizes of watches and scans for as long as they fit."
  [{:keys [config] :as configuration}]
  (let [limit (limit "/")
        tuned #(update-in configuration [:config :tuning] merge {:quorate/memory-limit-bytes limit} %)]
    (cond (nil? limit)                            configuration
          (:native-memory-bytes (:tuning config)) (tuned {:quorate/fixed-memory-budget? true})

          :else (let [{:keys [bytes warning]} (budget limit (.maxMemory (Runtime/getRuntime)))]
                  (cond-> (tuned {:native-memory-bytes bytes})
                    warning (update :warnings conj warning))))))
