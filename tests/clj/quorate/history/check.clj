(ns quorate.history.check
  "Checks the bank's history against the consistency models in docs/guarantees.md.

  The checker, `tests/linear/src/serializable.rs`, knows only strict serializability. Each weaker model is checked as a
  view of the history: some of its accounts, some of its reads, and fewer real-time constraints."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [quorate.history.bank :as bank]
            [quorate.history.world :as w]))

(set! *warn-on-reflection* true)

(def ^:private checker
  "The program that QUORATE_CHECK_HISTORY names. Without it, Cargo builds one, which does not need the engine."
  (delay
    (or (not-empty (System/getenv "QUORATE_CHECK_HISTORY"))
        (let [profile (or (not-empty (System/getenv "QUORATE_PROFILE")) "checks")
              built   (shell/sh "cargo" "build" "--locked" "--profile" profile "-p" "quorate-linear")]
          (when-not (zero? (:exit built))
            (throw (ex-info (str "Cargo could not build check-history:\n" (:err built)) {})))
          (str (io/file (or (not-empty (System/getenv "CARGO_TARGET_DIR")) "target") profile "check-history"))))))

(defn- json [{:keys [process steps call return status]}]
  (str "{\"process\":" process ",\"call_ns\":" call ",\"return_ns\":" return ",\"status\":\"" (name status)
       "\",\"out\":\"" (str/join " " (keep :number steps)) "\",\"steps\":["
       (str/join "," (for [{:keys [account amount]} steps]
                       (str "{\"account\":" account ",\"amount\":" (or amount "null") "}")))
       "]}\n"))

(defn- verdict
  "Nil if `history` is strictly serializable. Otherwise the checker's message, the operations in it, and the file."
  [directory view-name history]
  (let [file (io/file directory (str view-name ".jsonl"))]
    (io/make-parents file)
    (spit file (str/join (map json history)))
    (let [{:keys [exit out err]} (shell/sh @checker (str file))
          named (set (for [[_ call return] (re-seq #"call_ns: (\d+), return_ns: (\d+)" out)]
                       [(parse-long call) (parse-long return)]))]
      (case (long exit)
        0 (do (io/delete-file file) nil)
        1 {:file    (str file)
           :message (str/trim out)
           :ops     (for [op history :when (named [(:call op) (:return op)])]
                      (select-keys op [:name :api :kind :level :unconfirmed? :call :return :steps]))}
        (throw (ex-info (str "check-history failed: " err) {:exit exit}))))))

;; -------------------------------------------------------------------------------------------------------- views

(defn model
  "What is promised for `op`: `:strict`, `:serializable`, `:snapshot` or `:cached`. In a calm phase, every process has a
  leader, so the default level is strict whatever the counter says."
  [phases {:keys [kind level unconfirmed? call return] :as op}]
  (cond
    (w/wrote? op)    :strict
    (= :deref kind)  :cached
    (= :local level) :snapshot
    (and unconfirmed? (not-any? #(and (:calm? %) (<= (:from %) call return (:to %))) phases)) :serializable
    :else            :strict))

(defn- stale
  "Lets `op` read any earlier state."
  [op]
  (assoc op :call 0))

(defn- untimed
  "Leaves only the versions to order `op`."
  [op]
  (assoc op :call 0, :return (+ (:return op) (quot Long/MAX_VALUE 2))))

(defn- within [accounts ops]
  (for [op ops
        :let  [steps (filterv (comp (set accounts) :account) (:steps op))]
        :when (seq steps)]
    (assoc op :steps steps)))

(defn- views
  "Each view has the `:violation` that it detects, a `:name`, its `:writes` and its `:reads`. `splits` has the times at
  which splits began."
  [ops phases splits]
  (let [ops    (sort-by :return (remove #(or (= :fail (:status %)) (empty? (:steps %))) ops))
        writes (filter w/wrote? ops)
        {:keys [strict serializable snapshot cached]} (group-by #(model phases %) (remove w/wrote? ops))]
    (concat
     [{:violation :not-strictly-serializable, :name "strict", :writes writes, :reads strict}
      {:violation :not-serializable, :name "unconfirmed", :writes writes, :reads (map stale serializable)}]
     (for [[n reads]    (group-by (fn [op] (count (filter #(< % (:return op)) splits))) snapshot)
           [i accounts] (map-indexed vector (bank/logs n))
           ;; A partition may apply its part of a transaction after that was acknowledged, and after later ones.
           :let [timed (if (zero? n) identity untimed)]]
       {:violation :torn-snapshot, :name (str "snapshots-" n "-" i)
        :writes (map timed (within accounts writes)), :reads (map (comp timed stale) (within accounts reads))})
     ;; To one process, a structure looks linearizable, except that the others' writes may arrive at any time.
     (for [[[process k] reads] (group-by (juxt :process (comp bank/home :from)) cached)]
       {:violation :wrong-cached-value, :name (str "cached-" process "-" (str/join "-" (map name k)))
        :writes (map #(cond-> % (not= process (:process %)) untimed) (within (bank/structures k) writes))
        :reads  reads}))))

(defn- violations-of
  "If the view fails, checks each kind of read by itself, so that one fault does not hide another."
  [directory {:keys [violation writes reads], view-name :name}]
  (let [check (fn [suffix reads] (verdict directory (str view-name suffix) (sort-by :return (concat writes reads))))]
    (when-let [found (check "" reads)]
      (map #(assoc % :violation violation)
           (or (some-> (check "-writes" nil) (assoc :kind :writes) list)
               (seq (doall (for [[kind reads] (group-by :kind reads)
                                 :let  [found (check (str "-" (name kind)) reads)]
                                 :when found]
                             (assoc found :kind kind))))
               [found])))))

(defn violations
  "Checks `ops`. The views that fail stay in `directory`."
  [directory ops phases splits]
  (into [] (mapcat #(violations-of directory %)) (views ops phases splits)))
