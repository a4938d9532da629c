(ns quorate.cluster.killed-commands-test
  "Kills each command whose files the JVM writes, before each of its writes, syncs, renames and removals. What remains
  is complete or is refused, and the command can be repeated."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cli :as cli]
            [quorate.cli.support :refer [failure output run]]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.ring.api :as api])
  (:import (java.io Closeable File)))

(set! *warn-on-reflection* true)

(def ^:private killed 137)
(def ^:private steps-max 30)

(defn- files [directory] (sort (.listFiles (io/file directory))))
(defn- part? [file] (str/ends-with? (str file) ".part"))
(defn- target [directory] (str directory "/target"))

(defn- backup? [url file] (= 0 (first (run url "verify" file))))

(defn- check-backups
  "An unfinished download may be whole already."
  [url directory]
  (let [{parts true, finished false} (group-by part? (files directory))]
    (is (and (seq finished) (every? #(backup? url %) finished)) (str finished))
    (doseq [part parts]
      (is (re-find #"^(0|1 Corruption was found)" (failure url "verify" part))))))

(defn- whole-or-refused
  "Checks that importing `file` would restore all keys, or fails with advice."
  [url file]
  (let [[status out errors] (run url "import" file "--dry-run" "--strict")]
    (if (= 0 status)
      (is (true? (= (rest (pop (str/split-lines (output url "export")))) (str/split-lines out))))
      (is (re-find #"may be truncated; check|has no keys; check|no end marker" errors) errors))
    (when (not= 0 status)
      (is (= 1 (first (run url "import" file "--dry-run"))) "also without --strict"))))

(defn- restored? [directory] (.exists (io/file directory "group-0")))

(defn- check-restore
  "A server must not bootstrap an empty cluster in the directory."
  [_ directory]
  (let [open #(kv/open (assoc api/patient :this-server "r", :servers ["r"], :log-directory directory))]
    (if (restored? directory)
      (with-open [^Closeable store (open)]
        (is (some? (kv/get!! (kv/raw store) "249"))))
      (is (re-find #"was interrupted.*Repeat it" (str (:message (clusters/failure (.close ^Closeable (open))))))))))

(def ^:private rows
  "For each way to write files: the `:words` for a directory, the least number of `:steps`, and the `:check` of the
  directory. Unless there is a function to `:prepare` that, the command has succeeded there before. It is not
  repeated if it is `:done?` and would refuse to overwrite its result."
  [{:words #(vector "backup" (target %)), :steps 4, :check check-backups}
   {:words #(vector "backup" % "--keep" "1"), :steps 5, :check check-backups}

   {:words #(vector "export" "--output" (target %)), :steps 5
    :check (fn [url directory]
             (is (true? (= (output url "export") (str/trim (slurp (target directory))))))
             (run! #(whole-or-refused url %) (files directory)))}

   {:words (constantly ["export"]), :output target, :steps 3, :prepare (fn [_ _])
    :check #(whole-or-refused %1 (target %2))}

   ;; `watch` saves its cursor with the same function.
   {:words #(vector "keys" "--cursor-file" (target %)), :steps 3
    :check #(is (re-matches #"c[\w-]{20,}\n" (slurp (target %2))))}

   ;; The JVM unpacks the backup into the directory. The steps after that are the engine's, and have its tests.
   {:words   #(vector "restore" (str % ".gz") %), :path #(str % "/quorate"), :steps 3
    :check   check-restore, :done? restored?
    :prepare (fn [url directory]
               (output url "backup" (str directory ".plain"))
               (is (= 0 (:exit (shell/sh "sh" "-c" "gzip <\"$0.plain\" >\"$0.gz\"" directory)))))}])

(def ^:private others
  "The other commands that name a file or a directory."
  {:only-read     #{"import" "add" "verify" "log" "replay"}
   :in-the-engine #{"recover" "confirm-copy"}
   :like-another  #{"watch"}})

(deftest every-command-with-a-file-is-covered
  (is (= (set (for [[command [usage]] @#'cli/commands :when (re-find #"FILE|DIR" usage)] command))
         (into (set (map #(first ((:words %) "")) rows)) cat (vals others)))
      "If the command writes files, give it a row."))

(defn- with-store
  "Calls `f` with a server's URL, a directory, and a function that runs a command line with steps.c and its variables."
  [f]
  (api/with-server [store {:keys [url]}]
    ;; An export has three writes. Its lines have 64 bytes, so every full buffer would end at a line end.
    (kv/txn!! (kv/raw store) {:then (for [n (range 100 250)] [:put (str n) (.getBytes (.repeat "v" 39))])})
    (clusters/with-directory
     (fn [^File folder]
       (let [shim (str folder "/steps.so")]
         (is (= 0 (:exit (shell/sh "cc" "-shared" "-fPIC" "-o" shim "tests/cluster/quorate/cluster/steps.c" "-ldl"))))
         (f url (.getCanonicalPath folder)
            (fn [words out variables]
              (let [command (concat ["sh" "-c" "exec \"$@\" >\"$0\"" (or out "/dev/null")] (process/java-with-library)
                                    ["-cp" (process/classpath) "quorate.cli.Main" "--server" url] words)
                    program (process/launch (assoc variables "LD_PRELOAD" shim) :command command)]
                (try [(process/wait-exit program 240) (process/err-text program)]
                     (finally (process/kill-9 program)))))))))))

(defn- kill-at
  "Runs the command of `row` in the new `directory`, and checks what it leaves. Returns its exit status."
  [url run-process directory {:keys [words prepare check path done?], out :output} step]
  (.mkdir (io/file directory))
  (if prepare (prepare url directory) (apply output url (words directory)))
  (let [[status errors] (run-process (words directory) (when out (out directory))
                                     {"TEST_PATH" ((or path identity) directory), "TEST_KILL_AT" step})]
    (is (contains? #{0 killed} status) errors)
    (check url directory)
    (when (and (= killed status) (not (and done? (done? directory))))
      (testing "and repeated"
        (let [printed (apply output url (words directory))]
          (some-> (when out (out directory)) (spit (str printed "\n"))))
        (check url directory)))
    status))

(deftest a-killed-command-leaves-nothing-that-only-looks-whole
  (with-store
    (fn [url folder run-process]
      (doseq [[number {:keys [words steps] :as row}] (map-indexed vector rows)]
        (loop [step 1]
          (let [directory (str folder "/" number "-" step)
                status    (testing (str (words directory) " at step " step)
                            (kill-at url run-process directory row step))]
            (if (and (= killed status) (< step (long steps-max)))
              (recur (inc step))
              (is (and (= 0 status) (< (long steps) step)) (str (words directory) " ended at step " step)))))))))

(deftest a-directory-that-cannot-be-synced
  (with-store
    (fn [url folder run-process]
      (let [directory    (doto (io/file folder "backups") .mkdir)
            words        ["backup" (str directory) "--keep" "1"]
            failing      #(run-process words nil {"TEST_PATH" directory, "TEST_DIRECTORY_ERRNO" %})
            [einval eio] [22 5]]
        (apply output url words)
        (let [[old] (files directory)]
          (testing "because its disk fails: the new backup may not be durable, so the old one stays"
            (is (= 1 (first (failing eio))))
            (is (.exists ^File old)))
          (testing "because its file system does not support that"
            (is (= [0 ""] (failing einval)))
            (is (= [false 1] [(.exists ^File old) (count (files directory))]))))))))
