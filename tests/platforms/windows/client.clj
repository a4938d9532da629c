(ns windows.client
  "Runs on Windows, against the Linux servers of `windows.mixed`."
  (:require [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as queues]))

(defn -main
  "Takes a job that Linux has queued, and stores its payload under a lock."
  [& servers]
  (with-open [store (kv/connect {:servers (vec servers), :connect-timeout-ms 300000, :default-command-timeout 300000})]
    (let [payload (promise)]
      (with-open [_ (queues/work! (queues/queue store :mail) #(deliver payload @%))]
        @payload)
      (with-open [^java.io.Closeable turn (locks/acquire!! store :nightly)]
        (kv/put!! store :reply [(:value (kv/get!! store :greeting)) @payload] {:while turn}))))
  (shutdown-agents))
