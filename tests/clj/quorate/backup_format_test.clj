(ns quorate.backup-format-test
  "The JVM's reader of backup streams agrees with the engine's reader of files."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters]
            [quorate.impl.machine.backup-files :as backup-files]
            [quorate.kv :as kv]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io ByteArrayInputStream ByteArrayOutputStream)
           (java.util Arrays Random)))

(set! *warn-on-reflection* true)

(defn- sample
  "A backup of three chunks."
  ^bytes []
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [out (ByteArrayOutputStream.)]
      (kv/put!! (qt/node cluster "a") :k (byte-array 600000))
      (backup/save! (qt/node cluster "a") out)
      (.toByteArray out))))

(defn- mutated
  "Most changes hit the header or the end, where the structure is."
  ^bytes [^bytes whole ^Random chance]
  (let [size   (alength whole)
        offset (case (.nextInt chance 3)
                 0 (.nextInt chance 300), 1 (- size 1 (.nextInt chance 24)), 2 (.nextInt chance size))]
    (case (.nextInt chance 5)
      0 (Arrays/copyOf whole (int offset))
      1 (Arrays/copyOf whole (+ size 1 (.nextInt chance 20)))
      (doto (aclone whole)
        (aset (int offset) (unchecked-byte (bit-xor (aget whole offset) (inc (.nextInt chance 255)))))))))

(defn- copied
  "The error of copying `octets`, if any, and what was written."
  [octets]
  (let [out (ByteArrayOutputStream.)]
    [(try (backup-files/copy! (ByteArrayInputStream. octets) out nil) nil
          (catch ExceptionInfo e (:error (ex-data e))))
     (.toByteArray out)]))

(deftest a-changed-stream-is-refused-and-what-got-through-is-no-backup
  (clusters/with-directory
   (fn [directory]
     (let [whole   (sample)
           chance  (Random. 1)
           intact? #(every? :ok? (backup/verify (doto (io/file directory "backup") (->> (io/copy %)))))]
       (let [[error ^bytes out] (copied whole)]
         (is (and (nil? error) (Arrays/equals whole out) (intact? whole))))
       (dotimes [n 300]
         (let [broken      (mutated whole chance)
               [error out] (copied broken)]
           (is (= :raft/corrupt error) n)
           (when (< n 20)
             (is (not-any? intact? [broken out]) n))))))))
