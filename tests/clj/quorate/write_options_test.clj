(ns quorate.write-options-test
  "Each row of the table of write options works in every place that follows from it."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.codec.write-options :as write-options]
            [quorate.impl.config.options :as options]
            [quorate.ring.formats.times :as times])
  (:import (clojure.lang ExceptionInfo)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private examples {:flag true, :ms 5, :revision 7, :instant (Instant/parse "2030-01-31T09:00:00Z")})

(defn- encoded [opts]
  (vec (txn/command kv-op/typed {:if (write-options/guards :k opts), :then [[:put :k 1 (write-options/expiry opts)]]})))

(deftest every-option-changes-the-command-in-its-own-way
  (is (apply distinct? (encoded nil) (for [{:keys [key type]} write-options/all]
                                       (encoded {key (examples type)})))))

(deftest every-option-is-checked-by-its-type
  (doseq [{:keys [key type]} write-options/all
          :let [check #(options/check! `put! #{key} {key %})]]
    (is (= {key (examples type)} (check (examples type))))
    (when-not (= :flag type)
      (is (thrown-with-msg? ExceptionInfo #"must be" (check "soon"))))))

(deftest json-fields-and-query-parameters-become-options
  (doseq [{:keys [key type field]} (filter :field write-options/all)
          :let [value (examples type)]]
    (is (= {key value}
           (times/expiry {field (if (= :instant type) (str value) value)})
           (times/query-expiry (str field "=" value))))))

(deftest a-write-has-one-lifetime
  (let [lifetimes (filter :lifetime? write-options/all)]
    (doseq [one lifetimes, other lifetimes
            :when (not= one other)]
      (is (thrown-with-msg? ExceptionInfo #"only one expiry"
                            (encoded (into {} (map (juxt :key (comp examples :type))) [one other]))))))
  (is (thrown-with-msg? ExceptionInfo #"Specify ttl_ms or expires_at, not both"
                        (times/query-expiry "ttl_ms=5&expires_at=2030-01-31T09:00:00Z"))))
