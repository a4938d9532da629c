(ns quorate.cluster.data-test
  "What becomes of a shared atom when one of three processes that change it is killed."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]])
  (:import (java.io File)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private start-seconds "Time limit for a process to start, or for a cluster to go on." 90)

(defn- start
  "Starts a changer as `server`; `start` names this start."
  [servers folder server start]
  (let [out (File/createTempFile "quorate-changer" ".out")]
    (.deleteOnExit out)
    {:start start
     :out out
     :process (process/program 'quorate.cluster.changer [(pr-str servers) server (str folder "/" server) start] out)}))

(defn- said
  "What the process has printed after the word `word`, one text a line; only whole lines."
  [{:keys [out]} word]
  (let [text  (slurp out)
        lines (str/split-lines (subs text 0 (str/last-index-of (str "\n" text) "\n")))]
    (keep #(when (str/starts-with? % word) (str/trim (subs % (count word)))) lines)))

(defn- changes
  "How many changes of the process were acknowledged."
  [changer]
  (count (said changer "changed")))

(defn- goes-on?
  "Waits until each has made `n` more changes."
  [changers n]
  (let [before (mapv changes changers)]
    (eventually start-seconds
                (fn [] (every? true? (map #(<= (+ (long %2) (long n)) (changes %1)) changers before))))))

(defn- tell!
  "Sends one line to each, and waits until each has printed `word`."
  [changers word]
  (doseq [{:keys [^Process process]} changers]
    (doto (.getOutputStream process) (.write (.getBytes "\n")) (.flush)))
  (is (eventually start-seconds #(every? (fn [changer] (seq (said changer word))) changers))
      (str/join "\n" (map (comp slurp :out) changers))))

(defn- heard
  "The calls of the process's watch, `[from to]`."
  [changer]
  (mapv #(edn/read-string (str "[" % "]")) (said changer "heard")))

(deftest a-process-that-is-killed-amid-its-changes-loses-none-and-makes-none-twice
  (let [folder  (str (clusters/new-directory))
        servers (zipmap ["a" "b" "c"] (map #(str "127.0.0.1:" %) (clusters/server-ports 3)))
        started (atom [])
        start!  (fn [server name] (peek (swap! started conj (start servers folder server name))))]
    (try
      (let [[a b killed] (mapv #(start! % %) ["a" "b" "c"])]
        (is (goes-on? [a b killed] 20) (str/join "\n" (map (comp slurp :out) @started)))
        (.destroyForcibly ^Process (:process killed))
        (is (.waitFor ^Process (:process killed) 10 TimeUnit/SECONDS))
        (let [acknowledged (reduce + (map changes [a b killed]))]
          (testing "the others go on"
            (is (goes-on? [a b] 20)))
          (let [back (start! "c" "c again")]
            (is (goes-on? [a b back] 20) (slurp (:out back)))
            (tell! [a b back] "stopped")
            (tell! [a b back] "value")
            (let [values  (mapv #(edn/read-string (first (said % "value"))) [a b back])
                  value   (first values)
                  total   (reduce + (vals value))
                  opened  (parse-long (first (said back "opened")))
                  in-time (changes killed)]
              (is (apply = values))
              (is (= (map changes [a b back]) (map value ["a" "b" "c again"])))
              (is (contains? #{in-time (inc in-time)} (value "c")) "its last change may have waited for its answer")
              (testing "the restarted process has all that was acknowledged, and hears what comes from then on"
                (is (<= acknowledged opened))
                (is (<= opened (ffirst (heard back)))))
              (doseq [changer [a b back]]
                (is (every? (fn [[[_ to] [from _]]] (= to from)) (partition 2 1 (heard changer))) "no gap")
                (is (= total (second (peek (heard changer))))))))))
      (finally
        (doseq [{:keys [^Process process]} @started]
          (.destroyForcibly process)
          (.waitFor process 10 TimeUnit/SECONDS))
        (clusters/delete-tree folder)))))
