(ns quorate.client-tls-test
  "Clients with the certificates of `docs/security.md`, and the errors for a wrong token, CA or port."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring :as ring]
            [quorate.tls-test :as tls-test])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- refusal [config]
  (try
    (kv/close (kv/connect config))
    (catch ExceptionInfo e (str (:error (ex-data e)) " " (ex-message e)))))

(deftest a-client-connects-over-tls-or-is-told-why-not
  (#'tls-test/with-certificates
   (fn [directory certificates]
     (let [tls         (update-vals (#'tls-test/files certificates "a") str)
           foreign     (io/file (doto (io/file directory "foreign") (#'tls-test/make-certificates)) "ca.pem")
           [raft-port] (clusters/free-addresses 1)
           at          #(vector (str "127.0.0.1:" (:port %)))]
       (with-open [^Closeable store (kv/open {:this-server "a", :servers {"a" raft-port}, :tls tls, :log-level :error
                                              :log-directory (io/file directory "a"), :log-bytes clusters/log-bytes
                                              :clients {:listen "127.0.0.1:0", :tokens [{:token "t", :admin? true}]}})
                   http             (ring/serve store {:port 0})
                   https            (ring/serve store {:port 0, :tls tls})]
         (let [config {:servers [(:listen (:clients (raft/status store)))], :token "t", :tls {:ca (:ca tls)}
                       :connect-timeout-ms 60000, :default-command-timeout 60000, :log-level :error}]
           (with-open [client (kv/connect config)]
             (kv/put!! client :k 1)
             (is (= 1 (:value (kv/get!! client :k)))))
           (are [change reason] (re-find reason (refusal (into {} (filter val) (merge config change))))
             {:token "wrong"}                 #"^:raft/denied .*token is invalid"
             {:token nil}                     #"^:raft/denied .*requires a token"
             {:tls {:ca (str foreign)}}       #"^:raft/refused .*not signed by the CA"
             {:tls nil}                       #"^:raft/refused .*Only one side uses TLS"
             {:servers [raft-port]}           #"^:raft/refused .*Raft port"
             {:servers (at https)}            #"^:raft/refused .*HTTP port"
             {:servers (at http), :tls nil}   #"^:raft/refused .*HTTP port"
             {:servers (at http)}             #"^:raft/refused .*does not speak TLS.*client port"
             {:servers (at https), :tls nil}  #"^:raft/refused .*Only one side uses TLS")))))))
