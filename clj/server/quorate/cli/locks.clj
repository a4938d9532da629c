(ns quorate.cli.locks
  "`quorate lock`, which runs a command under a lock, `quorate locks` and `quorate unlock`."
  (:require [clojure.java.process :as process]
            [clojure.string :as str]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.child :as child]
            [quorate.cli.failover :as failover]
            [quorate.cli.lease :as lease]
            [quorate.cli.requests :as requests]
            [quorate.cli.tables :as tables]
            [quorate.tools.answers :as answers :refer [stop]]
            [quorate.tools.http :as http])
  (:import (java.io File IOException)
           (java.nio.file Files)
           (java.util Queue)
           (java.util.concurrent ArrayBlockingQueue)))

(set! *warn-on-reflection* true)

;; Fractions of the TTL since the last renewal.
(def ^:private ^:const start-before 0.3)
(def ^:private ^:const terminate-at 0.7)
(def ^:private ^:const kill-at 0.9)

(def ^:private ^:const poll-ms 50)
(def ^:private ^:const outage-ms "How long a waiter keeps trying, at least." 30000)
(def ^:private ^:const sigint 2)
(def ^:private ^:const survey-polls "How often the command's descendants are looked up." 10)
(def ^:private ^:const orphans-ms "How long the descendants of an interrupted command get to exit." 3000)

(def ^:private ^:const note-chars-max "So many fit into the 512 bytes of a note." 160)

(def ^:private not-acquired 124)
(def ^:private lost 125)
(def ^:private cannot-run 127)

(defn- problem [{:keys [state]}]
  (or (:problem @state) "The server did not respond in time."))

(defn- unreachable?
  "TTLs stand still during an election, so a waiter's ticket can outlive a short one."
  [{:keys [state ttl-ms]}]
  (<= (max (long ttl-ms) outage-ms) (- (lease/now-ms) (long (:renewed-ms @state)))))

(defn- await-lock
  "Returns the fencing token."
  [{:keys [state] :as lease} ^Queue signals wait]
  (let [deadline-ms (when wait (+ (lease/now-ms) (* 1000 (long wait))))]
    (loop []
      (let [{:keys [token lost?]} @state]
        (cond (.peek signals)                                 (stop (+ 128 (long (.peek signals))))
              (or lost? (unreachable? lease))                 (stop 3 "The lock was not acquired. " (problem lease))
              (and token (< (lease/used lease) start-before)) token

              (and (nil? token) deadline-ms (<= (long deadline-ms) (lease/now-ms)))
              (stop not-acquired "The lock is held by others; see quorate locks NAME, or raise --wait.")

              :else (do (Thread/sleep poll-ms)
                        (recur)))))))

(defn- past? [{:keys [state] :as lease} fraction]
  (or (:lost? @state) (<= (double fraction) (lease/used lease))))

(defn- stop-child!
  "A renewal that succeeds meanwhile does not extend the command's grace period."
  [child lease grace-ms]
  (let [deadline-ms (+ (lease/now-ms) (long grace-ms))]
    (child/stop! child #(or (past? lease kill-at) (<= deadline-ms (lease/now-ms))))))

(defn- foreground?
  "Whether this process is in its terminal's foreground group. Without /proc, whether it has a terminal."
  []
  (try
    (let [[_ group foreground] (re-find #"(?s).*\) \S+ \S+ (\S+) \S+ \S+ (\S+)"
                                        (Files/readString (.toPath (File. "/proc/self/stat"))))]
      (= group foreground))
    (catch IOException _
      (some? (System/console)))))

(defn- forward!
  "A terminal sends Ctrl-C to the command too, and many programs skip their cleanup on a second one."
  [child signal]
  (if (and (= sigint signal) (foreground?))
    (child/survey! child)
    (child/signal! child signal)))

(defn- supervise
  "Returns the command's exit status."
  [child lease ^Queue signals]
  (loop [polls 0, signalled? false]
    (let [status (child/await-exit child poll-ms)
          signal (.poll signals)]
      (cond (past? lease (if status 1.0 terminate-at))
            (let [reason (problem lease)]
              (stop-child! child lease (* (- kill-at terminate-at) (double (:ttl-ms lease))))
              (stop lost "The lock could not be renewed, so the command was stopped. " reason))

            ;; A shell dies of a signal at once, and its children would go on without the lock.
            status (do (when (or signalled? signal (< 128 (long status)))
                         (stop-child! child lease orphans-ms))
                       status)
            :else  (do (cond signal                           (forward! child signal)
                             (zero? (rem polls survey-polls)) (child/survey! child))
                       (recur (inc polls) (boolean (or signalled? signal))))))))

(defn- run-command [command lease token signals]
  (let [child (try (child/start command {"QUORATE_FENCING_TOKEN" (str token), "QUORATE_LOCK_TICKET" (:ticket lease)})
                   (catch IOException e (stop cannot-run (ex-message e) ".")))]
    (try
      (supervise child lease signals)
      (catch Throwable thrown
        (child/stop! child (constantly true))
        (throw thrown))
      (finally
        (child/dismiss-watchdog! child)))))

(defn- healthy-first [{:keys [servers] :as context}]
  (let [{:keys [server]} (failover/choose context servers)]
    (vec (sort-by #(not= server %) servers))))

(defn- own-note
  "Tells an operator which process to stop. The command's arguments may be secret."
  [[^String program]]
  (let [host (try (str " on " (str/trim (slurp (process/stdout (process/start "uname" "-n")))))
                  (catch IOException _ nil))
        text (str "quorate lock, pid " (.pid (java.lang.ProcessHandle/current)) host ": " (.getName (File. program)))]
    (subs text 0 (min note-chars-max (count text)))))

(defn- hold [{:keys [credentials options] :as context} lock-name command signals]
  (let [wait  (arguments/whole context "--wait" 0 nil)
        lease (lease/open (healthy-first context) lock-name (arguments/whole context "--ttl" 3 15)
                          {"keys" (:keyspace context), "note" (or (options "--note") (own-note command))
                           "permits" (str (arguments/whole context "--permits" 1 1))}
                          @credentials)]
    (try
      (run-command command lease (await-lock lease signals wait) signals)
      (finally
        (some->> (lease/close! lease) (str "The lock was not released and will expire with its TTL. ") answers/warn)))))

(defn lock
  "Runs a command while holding a lock, and ends with its exit status."
  [context [lock-name & command]]
  (when (= "\\" File/separator)
    (stop 2 "quorate lock needs Unix signals to stop its command. On Windows, run it in WSL."))
  (let [signals (ArrayBlockingQueue. 16)]
    (stop (child/with-signals #(.offer signals %) #(hold context lock-name command signals)))))

(def ^:private who (some-fn :holder :server))

(defn- contenders [{:keys [holders waiters]}]
  (for [[role entries] [["holder" holders] ["waiter" waiters]]
        {:keys [token note note-edn] :as entry} entries]
    (str role " " token " " (tables/stored (str (who entry)) nil)
         (when-let [text (or note note-edn)] (str " " (tables/stored text nil))))))

(defn- summaries [keyspace locks]
  (let [of-holders (fn [f] #(some->> (seq (keep f (:holders %))) (str/join ",")))]
    (concat (tables/columns ["LOCK" #(tables/key-text keyspace (:name %) nil), "HOLDER" (of-holders who)
                             "TOKEN" (of-holders :token), "SINCE" (of-holders :since), "WAITING" :waiting
                             "NOTE" (comp tables/excerpt (of-holders (some-fn :note :note-edn)))]
                            locks)
            (tables/capped locks))))

(defn list-locks
  "Prints all held locks, or the holders and waiters of one."
  [{:keys [keyspace options] :as context} [lock-name]]
  (cond lock-name          (requests/show context (http/target (requests/named "/_locks" lock-name) {:keys keyspace})
                                          contenders)
        (options "--long") (requests/show-pages context "/_locks" {:details true} #(summaries keyspace (:details %)))
        :else              (requests/show-pages context "/_locks" nil
                                                #(for [lock (:locks %)] (tables/key-text keyspace lock nil)))))

(defn unlock
  "Evicts the holder or waiter with this fencing token."
  [{:keys [keyspace] :as context} [lock-name token]]
  (requests/ask context "DELETE"
                (http/target (requests/named "/_locks" lock-name) {:keys keyspace, :fencing_token token}))
  (answers/say context {:evicted (parse-long token)}))
