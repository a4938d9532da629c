(ns quorate.misuse.commands
  "The commands, for `quorate.misuse.check`. Their options are those of their usage. An unset variable in a script is
  an empty word if it is quoted, and otherwise none."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.cli :as cli]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.support :as support]
            [quorate.misuse.check :as check]
            [quorate.misuse.http-api :as http-api]
            [quorate.misuse.scenes :as scenes])
  (:import (java.io ByteArrayInputStream)))

(set! *warn-on-reflection* true)

(def ^:private others
  "The commands that change nothing. `serve` and `load` end the JVM, and have tests of their own options."
  #{"serve" "load" "status" "health" "members" "explain" "keys" "get" "ttl" "watch" "export" "queues list" "queues show"
    "queues jobs" "queues schedules" "dead list" "logs list" "logs show" "logs read" "locks" "add" "tokens" "verify"
    "log" "replay" "version" "help"})

(defn- named [valid] {:valid valid, :means {:other :literal}})
(defn- file [valid] {:valid valid, :wrong [[:nil check/omitted] [:empty ""]]})

(defn- shifted
  "An argument whose place the next word takes if it is missing."
  [valid]
  (assoc-in (named valid) [:means :nil] :literal))

(def ^:private value "Standard input if it is missing." {:valid "v", :means :literal})
(def ^:private queue (named "q"))
(def ^:private log (named "l"))

(defmethod scenes/build :scene/import-file [_ scene]
  (doto (scenes/the scene :scene/new-file) (spit "{\"key\":\"k\",\"value\":\"v\"}\n")))

(defmethod scenes/build :scene/new-directory [_ scene]
  (doto (scenes/the scene :scene/new-file) (-> io/file .mkdir)))

(def ^:private rows
  "`[command arguments details]`. `:opts` has the valid call's options, `:options` or `:every-option` their parameters,
  and `:last` the words that end the line."
  [["put" [(shifted "k") value]]
   ["delete" [(named "k")]]
   ["delete" [] {:opts {"--prefix" "k"}, :options {"--prefix" {:means {:other :literal}}}}]
   ["import" [(assoc (file :scene/import-file) :means {:nil :literal})]
    {:options {"--separator" {:means {:other :literal}}}}]

   ["queues configure" [queue] {:needs [:scene/queue], :opts {"--attempts" "3"}}]
   ["queues pause" [queue] {:needs [:scene/queue]}]
   ["queues resume" [queue] {:needs [:scene/queue]}]
   ["queues put" [(shifted "q") value]
    {:needs [:scene/queue], :options {"--id" {:means {:other :literal}}, "--key" {:means {:other :literal}}}}]
   ["queues cancel" [queue] {:needs [:scene/queue], :opts {"--id" "j"}}]
   ["queues run" [queue "s"] {:needs [:scene/scheduled]}]
   ["queues purge" [queue] {:needs [:scene/queue]}]
   ["queues delete" [queue] {:needs [:scene/queue]}]
   ["dead retry" [queue] {:needs [:scene/buried]}]
   ["dead purge" [queue] {:needs [:scene/buried]}]

   ["logs configure" [log]
    {:needs [:scene/log], :opts {"--limit-count" "8"}, :options {"--limit-count" {:means {:nil :omitted}}}}]
   ["logs append" [(shifted "l") value] {:needs [:scene/log]}]
   ["logs trim" [log :scene/entry-id]]
   ["logs forget" [log (named "r")] {:needs [:scene/read-log]}]
   ["logs delete" [log] {:needs [:scene/log]}]

   ["lock" [(named "k")] {:last ["--" "true"], :options {"--note" {:means :literal}}}]
   ["unlock" ["held" :scene/fencing-token]]

   ;; An empty prefix is the documented way to grant all keys, or all locks. An empty name is a name.
   ["token" [(named "new")]
    {:opts    {"--read" "k"}, :every-option {:wrong [[:empty ""]], :means :literal}
     :options (zipmap ["--read" "--write" "--read-keys" "--write-keys" "--lock-prefix"]
                      (repeat {:wrong [[:empty ""]], :means :all}))}]
   ["revoke" [:scene/token]]

   ["replace" ["a" (assoc http-api/awaited-name :valid "a")] {:refused? true}]
   ["remove" ["a"] {:refused? true}]
   ["lead" ["a"]]
   ["move" ["1" "a"] {:refused? :at-once}]
   ["unpin" ["1"] {:refused? true}]
   ["split" [(named "k")] {:refused? true, :options {"--replicas" {:means :omitted}}}]
   ["compact" []]
   ["backup" [(file :scene/new-file)]]
   ["backup" [(file :scene/new-directory)] {:opts {"--keep" "1"}}]
   ["restore" [(file :scene/backup) (file :scene/new-file)]]
   ["recover" [(file :scene/new-file)] {:refused? true, :last ["--force"]}]
   ["confirm-copy" [(file :scene/new-file)] {:refused? true, :last ["--force"]}]])

(def ^:private commands @#'cli/commands)

(defn unlisted
  "The commands that have no row."
  []
  (remove (into others (map first rows)) (keys commands)))

(defn- run-command [command {:keys [http directory]} words]
  (let [token-file (doto (io/file directory "token") (spit (:token http)))
        in         System/in]
    (System/setIn (ByteArrayInputStream. (byte-array 0)))
    (try
      (let [[status _ errors] (apply support/run (:url http) "--token-file" token-file
                                     (concat (str/split command #" ") words))]
        (assert (not= 3 status) errors)
        (when-not (= 0 status)
          (throw (ex-info (str status " " errors) {}))))
      (finally (System/setIn in)))))

(defn- operation [[command arguments {:keys [opts options every-option] :as details}]]
  (let [absent [[:nil check/omitted]]
        wrong  [[:empty ""] [:other "x"]]
        flags  (distinct (re-seq #"--[a-z][a-z-]*" (first (commands command))))
        words  (fn [values]
                 (concat (keep values (range (count arguments)))
                         (mapcat #(when-let [x (values %)] (if (@#'arguments/switches %) [(str % "=" x)] [% x])) flags)
                         (:last details)))]
    (merge details
           {:name   command
            :call   (fn [scene values] (run-command command scene (words values)))
            :params (concat (map-indexed #(merge {:name %1, :given? true, :wrong (into absent wrong)}
                                                 (if (map? %2) %2 {:valid %2}))
                                         arguments)
                            (for [flag flags]
                              (merge {:name flag, :wrong wrong}
                                     (when (get opts flag)
                                       {:valid (opts flag), :given? true, :wrong (into absent wrong)})
                                     (get options flag every-option))))})))

(defn operations
  "The operations of all rows."
  []
  (map operation rows))
