;; The client process of dev/demo.sh: evaluates each line of one named pipe and prints the result to another.
(require '[clojure.java.io :as io]
         '[quorate.data :as d]
         '[quorate.kv :as kv]
         '[quorate.locks :as l]
         '[quorate.raft :as raft])

(let [[forms results] *command-line-args*]
  (doseq [line (line-seq (io/reader forms))]
    (spit results (prn-str (try (load-string line)
                                (catch Exception e (:cause (Throwable->map e))))))))
