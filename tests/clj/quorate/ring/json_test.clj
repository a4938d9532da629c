(ns quorate.ring.json-test
  (:require [clojure.test :refer [are deftest]]
            [clojure.test.check.clojure-test :refer [defspec]]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.ring.json :as json]))

(deftest clojure-values-have-one-json-form
  (are [x text] (= text (json/write x))
    nil                             "null"
    true                            "true"
    -7                              "-7"
    12345678901234567890N           "12345678901234567890"
    1.5                             "1.5"
    1/4                             "0.25"
    Double/NaN                      "null"
    :role/leader                    "\"role/leader\""
    'a                              "\"a\""
    "a\"b\\c\n\u0001é\u2028"        "\"a\\\"b\\\\c\\n\\u0001é\\u2028\""
    []                              "[]"
    #{1}                            "[1]"
    {:last-applied 3, "key-1" nil}  "{\"last_applied\":3,\"key-1\":null}"
    {:voter? true}                  "{\"voter\":true}"))

(def ^:private any-value
  (gen/recursive-gen #(gen/one-of [(gen/vector %) (gen/map gen/string %)])
                     (gen/one-of [gen/string gen/large-integer gen/boolean (gen/return nil)])))

(defspec what-is-written-is-read-and-a-part-of-it-refused {:num-tests 200, :max-size 20, :seed 1}
  (prop/for-all [x (gen/vector any-value), at gen/nat]
    (let [text (json/write x)]
      (and (= x (json/read text))
           (= 400 (try (json/read (subs text 0 (mod (* 31 at) (count text))))
                       (catch clojure.lang.ExceptionInfo e (:status (ex-data e)))))))))
