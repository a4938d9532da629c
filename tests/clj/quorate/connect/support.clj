(ns quorate.connect.support
  "Helpers for the tests of clients."
  (:require [quorate.impl.testing.network :as network]))

(set! *warn-on-reflection* true)

(def wait-ms 120000)

(def config {:default-command-timeout wait-ms, :session-ms wait-ms, :timeout-ms 1000})

(defn awaited [x]
  (deref x wait-ms ::timed-out))

(defn withholding-responses
  "Calls `f`. While the atom `withheld?` is true, a test cluster's clients can send but receive nothing."
  [withheld? f]
  (let [connected? network/connected?]
    (with-redefs [network/connected? #(and (not (and @withheld? (symbol? %3))) (connected? %1 %2 %3))]
      (f))))
