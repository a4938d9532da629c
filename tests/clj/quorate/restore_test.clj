(ns quorate.restore-test
  "Revisions and positions from before a restore or recovery never match later writes."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli :as cli]
            [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.impl.logs.pages :as pages]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft])
  (:import (java.io Closeable File)
           (java.nio.file Files LinkOption)
           (java.nio.file.attribute PosixFilePermissions)))

(set! *warn-on-reflection* true)

(defn- config [dir]
  {:this-server "a", :servers ["a"], :log-directory dir, :log-bytes clusters/log-bytes, :default-command-timeout 30000})

(defn- open ^Closeable [dir]
  (kv/open (config dir)))

(defn- across-restore
  "Calls `(before store save!)`, restores what that saved, and calls `(after store result-of-before)`."
  [before after]
  (clusters/with-directory
    (fn [root]
      (let [[old file dir] (map #(str root "/" %) ["old" "backup" "new"])
            remembered     (with-open [store (open old)] (before store #(backup/save! store file)))]
        (backup/restore! file dir)
        (with-open [store (open dir)]
          (after store remembered))))))

(defn- token [store]
  (let [grant (locks/acquire!! store :nightly)]
    @(locks/release! grant)
    (:token grant)))

(deftest tokens-grow-stale-guards-fail-and-watches-are-told
  (across-restore
   (fn [store save!]
     (d/atom store :config 5)
     @(kv/txn! store {:then [[:declare [:stock]]]})
     (save!)
     (kv/put!! store [:stock 1] :lost)
     (last (repeatedly 10 #(token store))))
   (fn [store old]
     (is (= 5 @(d/atom store :config 0)) "opening waits for the snapshot")
     (let [fresh      (token store)
           heard      (promise)
           unchanged? #(:succeeded? @(kv/txn! store {:if [[:unchanged [:stock] %]], :then [[:put :x 1]]}))]
       (is (< old fresh (bit-shift-left 1 53)))
       (is (= [false true] (map unchanged? [old fresh])))
       (kv/watch! store :x {:from-revision (inc old)} #(deliver heard (:type %)))
       (is (= :compacted (deref heard 20000 nil)))))))

(deftest log-readers-skip-nothing-and-a-lost-place-is-reported-once
  (across-restore
   (fn [store save!]
     (let [log (q/log store :events)]
       (.close ^Closeable (q/reader log :stored))
       (run! #(q/append!! log %) [1 2])
       (save!)
       (q/append!! log :lost)
       (mapv :place (:entries @(pages/page! log pages/start 10)))))
   (fn [store [one two lost]]
     (let [log  (q/log store :events)
           page #((juxt (comp (partial map :value) :entries) :missed :restored?) @(pages/page! log % 10))
           told @(pages/await-page! log lost 10 20000)]
       (is (:restored? told))
       (run! #(q/append!! log %) [3 4])
       (is (= [[2 3 4] 0 nil] (page one)))
       (is (= [[3 4] 0 nil] (page two) (page (:next told))))
       (is (= [[3 4] 0 true] (page lost)))
       (.close ^Closeable (q/reader log :keeps-the-entries))
       (with-open [^Closeable reader (q/reader log :stored)]
         (is (= [1 2 3 4] (into [] (take 4) reader))))
       (testing "also when the numbers line up because entries were removed"
         @(pages/remove! log (:next @(pages/page! log two 1)))
         (is (= [[4] 0 true] (page lost))))))))

(defn- submit [node entry]
  (let [result (promise)]
    (raft/new-entry node entry #(deliver result %))
    (deref result 30000 ::late)))

(defn- across-recovery
  "The results of one entry each: before a recovery, after it, and after a restart. `(machine)` gives the options."
  [machine & {:keys [revision] :or {revision 5000000000}}]
  (clusters/with-directory
    (fn [dir]
      (let [run    #(let [node (raft/start (merge (config (str dir)) (machine)))]
                      (try (submit node :inc) (finally (raft/close node))))
            before (run)]
        (backup/recover! dir {:revision revision})
        [before (run) (run)]))))

(deftest state-machines-keep-their-state-and-skip-ahead
  (let [expected [[1 1] [2 5000000001] [3 5000000002]]
        counting (fn [state] {:state-machine (fn [_ raft-state] [(swap! state inc) (:index raft-state)])})]
    (testing "a reducer"
      (is (= expected (across-recovery (fn [] {:initial-state 0
                                               :reducer       (fn [n _ ctx] [(inc n) [(inc n) (:index ctx)]])})))))
    (testing "a :state-machine whose first snapshot fails"
      (let [saved (atom {}), writes (atom 0)]
        (is (= expected
               (across-recovery #(let [state (atom 0)]
                                   (assoc (counting state)
                                          :snapshot-reify (fn [index] (reset! state (@saved index)))
                                          :snapshot-write (fn [index done]
                                                            (when (= 1 (swap! writes inc))
                                                              (throw (ex-info "Not now." {})))
                                                            (swap! saved assoc index @state)
                                                            (done)))))))))
    (testing "a :state-machine skips only on request, since its snapshots are named by index"
      (is (= [[1 1] [2 2] [3 3]]
             (across-recovery #(let [state (atom 0)]
                                 (assoc (counting state)
                                        :snapshot-reify (partial reset! state)
                                        :snapshot-write (fn [_ done] (done))))
                              :revision nil))))
    (testing "a reducer whose state cannot be written is recovered from its log"
      (is (= [1 2 3] (across-recovery (fn [] {:reducer (fn [_ _ ctx] [(Object.) (:index ctx)])}) :revision nil))))
    (testing "a :state-machine without snapshots is recovered, but cannot skip"
      (is (= [[1 1] [2 2] [3 3]] (across-recovery #(counting (atom 0))))))))

(defn- quorate [& words]
  (let [status (volatile! nil)
        text   (with-out-str (binding [*err* *out*] (vreset! status (cli/run words))))]
    [@status text]))

(deftest the-operator-chooses-the-revision-and-the-directory-is-private
  (clusters/with-directory
    (fn [root]
      (let [[old file ^String dir] (map #(str root "/" %) ["old" "backup" "new"])
            revision #(with-open [store (open dir)] @(raft/snapshot! store))]
        (with-open [store (open old)]
          (run! #(kv/put!! store :k %) (range 3))
          (backup/save! store file))
        (is (= [2 1 1 0] (map #(first (quorate "restore" file dir "--revision" %)) ["x" "1" "9007199254740992" "700"])))
        (is (= "rwx------" (PosixFilePermissions/toString
                            (Files/getPosixFilePermissions (.toPath (File. dir)) (make-array LinkOption 0)))))
        (is (= 700 (revision)))
        (is (= 0 (first (quorate "recover" dir "--force" "--revision" "900"))))
        (is (= 900 (revision)))))))

(deftest the-copy-of-a-killed-restore-is-deleted-by-the-next-restore-or-start
  (clusters/with-directory
    (fn [root]
      (let [file   (str root "/backup")
            killed (fn [dir]
                     (doseq [name ["restoring" "quorate42.part" "notes.part"]]
                       (spit (doto (io/file dir name) io/make-parents) ""))
                     dir)
            parts  (fn [dir] (filterv #(re-find #"\.part$" %) (sort (.list (io/file dir)))))]
        (with-open [store (open (str root "/old"))]
          (backup/save! store file))
        (testing "from a stream"
          (with-open [in (io/input-stream file)]
            (backup/restore! in (killed (str root "/stream"))))
          (is (= ["notes.part"] (parts (str root "/stream")))))
        (testing "from a file, which may be such a copy"
          (let [dir  (killed (str root "/file"))
                copy (io/file dir "quorate7.part")]
            (io/copy (io/file file) copy)
            (is (thrown? Exception (.close (open dir))))
            (is (= 3 (count (parts dir))) "the restore might still be running")
            (backup/restore! copy dir)
            (is (= ["notes.part" "quorate7.part"] (parts dir)))))
        (testing "killed after the engine had finished"
          (.close (open (killed (str root "/stream"))))
          (is (= ["notes.part"] (parts (str root "/stream"))))
          (is (not (.exists (io/file root "stream" "restoring")))))))))

(deftest a-copy-is-confirmed-only-with-force
  (clusters/with-directory
    (fn [root]
      (let [[original copy] (map #(str root "/" %) ["original" "copy"])
            confirmed?      #(boolean (re-find #"\nconfirmed " (slurp (str copy "/node"))))]
        (with-open [store (open original)]
          (kv/put!! store :k 1)
          (is (= :raft/locked (try (backup/confirm-copy! original) (catch Exception e (:error (ex-data e)))))))
        (is (= 0 (:exit (shell/sh "cp" "-R" original copy))))
        (is (false? (backup/confirm-copy! original)))
        (is (= 1 (first (quorate "confirm-copy" (str root "/absent") "--force"))))
        (is (re-find #"--force" (second (quorate "confirm-copy" copy))))
        (is (not (confirmed?)))
        (is (= [0 "{\"confirmed\":true}\n"] (quorate "confirm-copy" copy "--force" "--json")))
        (is (confirmed?))))))
