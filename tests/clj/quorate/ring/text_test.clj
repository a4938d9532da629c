(ns quorate.ring.text-test
  "Answers, settings and numbers do not depend on the JVM's locale."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.common.text :as text]
            [quorate.load.options :as options]
            [quorate.ring.config :as config]
            [quorate.ring.http.conditions :as conditions]
            [quorate.ring.json :as json]
            [quorate.ring.monitoring.metrics :as metrics])
  (:import (java.util Locale)))

(def ^:private languages
  "Turkish and Azerbaijani have two letters I, Lithuanian keeps dots under accents, and the others have their own
  digits."
  ["tr-TR" "az-AZ" "lt-LT" "ar-EG" "hi-IN-u-nu-deva" "th-TH-u-ca-buddhist-nu-thai"])

(defn in-language
  "Calls `f` with the JVM's locale set to `tag`, and restores the locale."
  [^String tag f]
  (let [former (Locale/getDefault)]
    (Locale/setDefault (Locale/forLanguageTag tag))
    (try (f)
         (finally (Locale/setDefault former)))))

(defn- answers []
  (let [registry (metrics/registry)]
    (metrics/ended! registry :delete 412 (metrics/began! registry))
    {:headers     (mapv #(conditions/of-headers {% "\"17\""}) ["if-match" "if-none-match"])
     :config      (config/from-env {"HOST" "LOCALHOST", "CLUSTER" "HTTP://TITAN.LAN:4000", "INSECURE" "TRUE"})
     :node        (options/node "HTTP://TITAN.LAN:4000")
     :json        (json/write {:i-n 1234.5, :text "\u0007I"})
     :fmt         (text/fmt "%,d %.2f %tF" 1234567 0.5 (java.time.LocalDate/of 2026 1 2))
     :metrics     (re-find #"requests_total\{.*" (metrics/exposition registry))}))

(deftest every-language-gets-the-same
  (let [english (in-language "en-US" answers)]
    (is (= "1,234,567 0.50 2026-01-02" (:fmt english)))
    (is (= "titan.lan:4000" (-> english :config :peers first :name)))
    (is (= "requests_total{method=\"DELETE\",status=\"412\"} 1" (:metrics english)))
    (is (every? some? (:headers english)))
    (doseq [tag languages]
      (testing tag
        (is (= english (in-language tag answers)))))))
