(ns quorate.message-parsing-test
  "Messages are for people, and may be reworded. Code takes what it needs from an error's data; the engine's errors get
  theirs from `native/base/src/error/details.rs`."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]])
  (:import (clojure.lang LineNumberingPushbackReader LispReader$Resolver)))

(set! *warn-on-reflection* true)

(def ^:private allowed
  "The files that may search a message, and why."
  {"impl/codec/errors.clj"     "compares a timeout with fluree/raft's sentence, which is frozen"
   "impl/codec/split_keys.clj" "fills in the placeholders for keys"
   "impl/codec/reader.clj"     "clojure.edn's errors have no data"
   "impl/machine/capture.clj"  "removes a final period"
   "load.clj"                  "removes a final period"
   "tools/entries.clj"         "removes a final period"
   "ring/config/environment.clj" "hides the quoted value of a variable, and prefixes its name"
   "ring/config/flags.clj"     "clojure.edn's errors have no data, and may quote a secret"
   "cli/imports.clj"           "renumbers the line in a server's refusal, which is plain text in every release"
   "load/options.clj"          "tools.cli's errors have no data"
   "common/connection.clj"     "the JDK has no exception type for a wrong host name"})

(def ^:private searches
  #{"re-find" "re-matches" "re-seq" "re-matcher" "includes?" "starts-with?" "ends-with?" "index-of" "replace"
    "replace-first" "split" ".contains" ".startsWith" ".endsWith" ".indexOf" ".matches"})

(def ^:private messages
  '#{ex-message .getMessage message reason problem :message :reason :problem :waiting-for :found})

(defn- forms [source]
  (with-open [in (LineNumberingPushbackReader. (io/reader source))]
    (binding [*reader-resolver* (reify LispReader$Resolver
                                  (currentNS [_] 'user)
                                  (resolveClass [_ sym] sym)
                                  (resolveAlias [_ sym] sym)
                                  (resolveVar [_ sym] sym))]
      (into [] (take-while #(not= ::end %)) (repeatedly #(read {:eof ::end} in))))))

(defn- searches-a-message?
  "Goes by the names of the arguments, so it catches the habit, but not every disguise."
  [form]
  (and (seq? form)
       (symbol? (first form))
       (searches (name (first form)))
       (some messages (tree-seq coll? seq (rest form)))))

(defn- offences [source]
  (filter searches-a-message? (tree-seq coll? seq (forms source))))

(deftest the-check-finds-a-search-in-a-message
  (doseq [[code found] {"(defn f [e] (re-find #\"belongs to\" (ex-message e)))"  1
                        "(some #(str/includes? (:found %) \"split at\") parts)" 1
                        "(re-find #\"\\d+\" text) (str message \".\")"           0}]
    (is (= found (count (offences (char-array code)))) code)))

(deftest no-code-parses-a-message
  (let [found (into {} (for [root  ["clj/src/quorate/" "clj/server/quorate/"]
                             file  (file-seq (io/file root))
                             :when (.endsWith (str file) ".clj")
                             :let  [offences (offences file)]
                             :when (seq offences)]
                         [(subs (str file) (count root)) offences]))]
    (is (contains? found "impl/codec/split_keys.clj") "the sources were read")
    (is (= {} (apply dissoc found (keys allowed))))))
