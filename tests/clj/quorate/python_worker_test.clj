(ns quorate.python-worker-test
  "The worker of examples/python-worker, with a real server and JVM programs."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (java.io File)
           (java.util List)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(defn- with-process
  "Calls `(f process said?)`. `(said? text)` waits for that output."
  [command token f]
  (clusters/with-directory
   (fn [directory]
     (let [output  (io/file directory "output")
           builder (-> (ProcessBuilder. ^List command) (.redirectErrorStream true) (.redirectOutput ^File output))
           _       (.putAll (.environment builder) {"PYTHONPATH"              "examples/python-worker"
                                                    "PYTHONDONTWRITEBYTECODE" "1"
                                                    "QUORATE_TOKEN"           (str token)})
           process (.start builder)]
       (try (f process #(is (eventually (fn [] (str/includes? (slurp output) %))) (str % " in " (slurp output))))
            (finally (.waitFor (.destroyForcibly process))))))))

(defn- exit-status [^Process process]
  (when (.waitFor process 120 TimeUnit/SECONDS)
    (.exitValue process)))

(defn- terminate!
  "Unlike Process.destroy, this leaves standard input open."
  [^Process process]
  (.destroy (.toHandle process)))

(defn- proceed! [^Process process]
  (doto (.getOutputStream process) (.write 10) .flush))

(defn- scripted [& urls]
  (into ["python3" "tests/workers/scripted.py" "work"] urls))

(defn- renewed? [store]
  (let [revision #(:mod-revision (first (:entries (kv/scan!! store [:quorate.queues/queue "work" :held]))))
        seen     (atom #{})]
    ;; Taking and leasing the job account for two.
    (eventually #(< 3 (count (swap! seen conj (revision)))))))

(deftest the-example-does-what-its-readme-says
  (api/with-server [store admin nil {:admin-token api/admin}]
    (let [command ["python3" "examples/python-worker/worker.py" "greetings" (:url admin)]]
      (with-process command api/admin
        (fn [_ said?]
          (api/call admin "POST /_queues/greetings?format=json&id=ada" :body {:first-name "Ada"})
          (said? "Hello, Ada! (job ada, attempt 1)")
          (said? (str "Hello, Ben! (job " (q/put!! (q/queue store "greetings") {:first-name "Ben"}) ", attempt 1)"))))
      (with-process command "wrong"
        (fn [process said?]
          (is (= 1 (exit-status process)))
          (said? "Cannot take jobs: 401"))))))

(deftest a-worker-that-is-cut-off-gives-its-job-up
  (let [script (str "import threading, worker\n"
                    "cut = worker.Worker('work', ['http://127.0.0.1:" (first (clusters/free-ports 1)) "'], 1, 0.2)\n"
                    "lost = threading.Event()\n"
                    "threading.Thread(target=cut.renew, args=('/job', lost, lost)).start()\n"
                    "lost.wait()\n")]
    (with-process ["python3" "-c" script] nil (fn [process _] (is (= 0 (exit-status process)))))))

(deftest a-java-record-survives-a-round-trip-through-python
  (with-open [cluster (qt/cluster 1 api/patient)]
    (with-process (scripted (:url (api/serve (qt/node cluster "a")))) nil
      (fn [_ _]
        (with-process (apply clusters/java-command "-cp" (System/getProperty "java.class.path")
                             "tests/workers/OrderRoundTrip.java" (qt/client-addresses cluster))
          nil
          (fn [java said?]
            (is (= 0 (exit-status java)))
            (said? "equal")))))))

(deftest it-reports-errors-postpones-renews-outlasts-an-outage-and-drains
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [[port spare] (clusters/free-ports 2)
          store        #(qt/node cluster "a")
          queue        #(q/queue (store) "work" {:attempts 1})
          gone?        (fn [id] (eventually #(nil? (q/job (queue) id))))]
      (with-process (scripted (:url (api/serve (store) :port port)) (str "http://127.0.0.1:" spare)) nil
        (fn [process said?]
          (doseq [[value reason] {"fail" "KeyError: 'no such customer'", ##NaN "cannot be sent as JSON"}]
            (q/put!! (queue) value)
            (let [letter (q/take!! (q/dead-letters (queue)) {:timeout-ms 120000})]
              (is (str/includes? (:reason @letter) reason))
              (q/done!! letter)))
          (q/put!! (queue) "postpone" {:id "later"})
          (is (eventually #(= [:delayed 0] ((juxt :state :attempts) (q/job (queue) "later")))))

          (testing "the handler learns that its job was cancelled"
            (q/put!! (queue) "wait until lost" {:id "doomed"})
            (said? "doomed 1")
            @(q/cancel! (queue) "doomed"))

          (testing "a job that finishes during an outage is acknowledged afterwards, on another server"
            (q/put!! (queue) "wait" {:id "slow é"})
            (said? "slow é 1")
            (is (renewed? (store)))
            (qt/kill! cluster "a")
            (proceed! process)
            (said? (str spare " is unavailable"))
            (qt/restart! cluster "a")
            (api/serve (store) :port spare)
            (is (gone? "slow é")))

          (testing "SIGTERM lets the current job finish, and no other start"
            (q/put!! (queue) "wait" {:id "last"})
            (said? "last 1")
            (q/put!! (queue) "wait" {:id "left"})
            (terminate! process)
            (is (renewed? (store)))
            (proceed! process)
            (is (= 0 (exit-status process)))
            (is (gone? "last"))
            (is (= [:ready 0] ((juxt :state :attempts) (q/job (queue) "left"))))
            (is (zero? (long (:count @(q/dead-letters (queue))))))))))))
