(ns quorate.released.api-test
  "What the last release documents, listed in its api.edn, still works."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.impl.config.client :as client-config]
            [quorate.kv :as kv]
            [quorate.load.options :as load-options]
            [quorate.raft :as raft]
            [quorate.raft.configuration :as configuration]
            [quorate.released.fixtures :as fixtures :refer [documented]]
            [quorate.ring.config :as ring-config]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn- said
  "The message of the exception that `f` throws; nil if it throws none."
  [f]
  (try (f) nil
       (catch Exception e (or (ex-message e) (str e)))))

;; --------------------------------------------------------------------------------------------------- functions

(defn- arity [arguments]
  (let [[fixed [rest?]] (split-with #(not= '& %) arguments)]
    [(if rest? :from :exactly) (count fixed)]))

(defn- takes? [arities [kind n]]
  (some (fn [[now least]]
          (if (= :from now)
            (<= least n)
            (= [:exactly n] [kind least])))
        arities))

(defn- function [f]
  (try (requiring-resolve f)
       (catch java.io.FileNotFoundException _ nil)))

(deftest functions-take-what-they-took
  (doseq [[f arities] (documented :functions)]
    (is (some? (function f)) (str f " is gone"))
    (doseq [wanted arities]
      (is (takes? (map arity (:arglists (meta (function f)))) wanted) (str f " no longer takes " wanted)))))

;; --------------------------------------------------------------------------------------- configuration, status

(deftest keys-of-the-configuration-are-known
  (doseq [k (documented :configuration)
          :let [config   (merge {k nil} {:this-server "a", :servers ["a"], :strict-config true})
                sentence (said #(configuration/checked config))]]
    (is (not (str/includes? (str sentence) "unknown")) sentence)))

(deftest keys-of-a-clients-configuration-are-known
  (let [refused #(said (fn [] (client-config/checked (merge {:servers ["127.0.0.1:1"]} %))))]
    (is (some? (refused {:misspelled 1})))
    (doseq [[k example] (documented :client-configuration)]
      (is (nil? (refused {k (if (= :function example) identity example)})) (str k)))))

(deftest the-client-port-takes-its-released-settings
  (doseq [settings (documented :client-port)]
    (clusters/with-directory
     (fn [directory]
       (let [[address] (clusters/free-addresses 1)
             config    (fixtures/config directory "a" {:clients (assoc settings :listen address)})]
         (with-open [_      (kv/open config)
                     client (kv/connect {:servers [address], :token (-> settings :tokens first :token)
                                         :connect-timeout-ms 60000, :default-command-timeout 30000})]
           (is (:succeeded? (kv/put!! client "k" 1)))))))))

(deftest a-clients-status-tells-what-it-told
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 30000})]
    (is (= [] (remove (partial contains? (raft/status (qt/client cluster))) (documented :client-status))))))

(deftest the-status-tells-what-it-told
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open (fixtures/config directory "a" nil))]
       (kv/put!! store "k" 1)
       (is (= [] (remove (partial contains? (raft/status store)) (documented :status))))))))

;; ------------------------------------------------------------------------------------------- servers and loader

(deftest variables-of-a-server-are-read
  (let [configured #(try (ring-config/from-env %) (catch Exception e (ex-message e)))]
    (doseq [variable (documented :variables)]
      (is (not= (configured {}) (configured {variable "neither number, nor host"})) (str variable " is not read")))))

(deftest other-variables-keep-their-names
  (is (= [] (fixtures/missing-from-sources (documented :other-variables)))))

(deftest flags-of-the-loader-are-known
  (is (str/includes? (:error (load-options/parse ["--no-such-flag"])) "Unknown option"))
  (doseq [flag (documented :flags)]
    (is (not (str/includes? (str (:error (load-options/parse [flag]))) "Unknown option")) flag)))
