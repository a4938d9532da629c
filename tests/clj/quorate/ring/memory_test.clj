(ns quorate.ring.memory-test
  "The server finds its memory limit in every layout of cgroups, and derives its budget from it."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters]
            [quorate.impl.config :as node-config]
            [quorate.kv :as kv]
            [quorate.ring.config :as config]
            [quorate.ring.standalone.memory :as memory]))

(set! *warn-on-reflection* true)

(def ^:private mib 1048576)

(defn- limit-of [cgroup mountinfo files]
  (clusters/with-directory
    (fn [root]
      (doseq [[path text] (merge {"proc/self/cgroup" cgroup, "proc/self/mountinfo" mountinfo}
                                 (update-keys files #(str "sys/fs/cgroup/" %)))]
        (spit (doto (io/file root path) io/make-parents) (str text "\n")))
      (memory/limit root))))

(def ^:private v2 "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate")

(defn- v1 [top]
  (str "37 36 0:33 " top " /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n"
       "40 36 0:36 " top " /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
       "46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"))

(deftest the-limit-is-the-lowest-of-the-cgroup-and-its-ancestors
  (are [expected cgroup mountinfo files] (= expected (limit-of cgroup mountinfo files))
    700 "0::/" v2 {"memory.max" 700}
    nil "0::/" v2 {"memory.max" "max"}
    500 "0::/a.slice/q.service" v2 {"a.slice/memory.max" 500, "a.slice/q.service/memory.max" "max"}
    300 "0::/a/b" v2 {"a/memory.max" 500, "a/b/memory.max" 300, "a/c/memory.max" 100}
    600 "4:memory:/docker/f\n1:cpu:/x\n0::/" (v1 "/docker/f") {"memory/memory.limit_in_bytes" 600}
    400 "4:memory:/a/b\n0::/" (v1 "/") {"memory/a/memory.limit_in_bytes"   400
                                        "memory/a/b/memory.limit_in_bytes" 9223372036854771712}
    nil "4:memory:/\n0::/" (v1 "/") {"memory/memory.limit_in_bytes" 9223372036854771712}
    ;; As on ECS, where the limit is on a parent that the container cannot see.
    800 "4:memory:/task/box" (v1 "/task/box") {"memory/memory.limit_in_bytes" 9223372036854771712
                                               "memory/memory.stat"           "cache 1\nhierarchical_memory_limit 800"}
    nil "4:memory:/" (v1 "/") {"memory/memory.stat" "hierarchical_memory_limit 9223372036854771712"}
    nil "4:memory:/other" (v1 "/docker/f") {"memory/memory.limit_in_bytes" 600}
    nil "nonsense" "nonsense" {})
  (is (nil? (clusters/with-directory memory/limit)) "no /proc"))

(deftest the-budget-is-what-the-jvm-leaves
  (is (= {:bytes (* 384 mib)} (memory/budget (* 1024 mib) (* 256 mib))))
  (is (= {:bytes (* 96 mib)} (memory/budget (* 384 mib) (* 96 mib))))
  (let [{:keys [bytes warning]} (memory/budget (* 1024 mib) (* 1024 mib))]
    (is (= (* 96 mib) bytes))
    (is (re-find #"heap of 1024 MiB.*Lower -Xmx" warning))))

(deftest a-given-budget-wins-and-no-limit-means-no-budget
  (let [derived #(-> {:config (config/from-env %), :warnings []}
                     memory/within-limit :config :tuning :native-memory-bytes)]
    (with-redefs [memory/limit (constantly nil)]
      (is (nil? (derived {}))))
    (with-redefs [memory/limit (constantly (bit-shift-left 1 40))]
      (is (< (bit-shift-left 1 38) (derived {})))
      (are [bytes text] (= bytes (derived {"QUORATE_NATIVE_MEMORY_BYTES" text}))
        (* 128 mib) "134217728", (* 128 mib) "128MiB", (* 2048 mib) "2Gi", (* 100 mib) "102400 kib"))))

(deftest the-engine-gets-the-limit-with-any-budget
  ;; Without it, a compaction that does not fit kills the server.
  (with-redefs [memory/limit (constantly (* 512 mib))]
    (are [fixed? env] (= {:memory-limit-bytes (* 512 mib), :fixed-memory-budget fixed?}
                         (-> {:config (config/from-env env)} memory/within-limit :config :tuning
                             (assoc :this-server "a", :servers ["a"], :machine :kv)
                             node-config/checked node-config/for-engine
                             (select-keys [:memory-limit-bytes :fixed-memory-budget])))
      false {}
      true  {"QUORATE_NATIVE_MEMORY_BYTES" "128MiB"})))

(deftest a-budget-that-cannot-work-is-refused
  (doseq [text ["95MiB" "512MB" "1.5GiB" "-1" "MiB" "999999999999TiB"]]
    (is (thrown-with-msg? Exception #"QUORATE_NATIVE_MEMORY_BYTES is .*512MiB"
                          (config/from-env {"QUORATE_NATIVE_MEMORY_BYTES" text}))))
  (is (thrown-with-msg? Exception #":native-memory-bytes.*96 MiB"
                        (kv/open {:this-server "a", :servers ["a"], :native-memory-bytes 1000}))))
