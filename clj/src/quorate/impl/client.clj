(ns quorate.impl.client
  "Connects a client: a node without a disk, port or vote."
  (:require [quorate.impl.client.connecting :as connecting]
            [quorate.impl.client.token-supplier :as token-supplier]
            [quorate.impl.config.client :as client-config]
            [quorate.impl.engine :as engine]
            [quorate.impl.kv.extension :as kv]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.opening :as opening]
            [quorate.impl.node.runtime :as runtime]))

(set! *warn-on-reflection* true)

(defn- extension [supplier]
  (assoc (kv/extension) :ask-for-token! (fn [rt] (token-supplier/ask! supplier rt))))

(defn connect
  "Connects a client for the user's `config`, and returns its runtime. Throws like [[client-config/checked]] and
  [[connecting/await!]]; then nothing of it is left."
  [config]
  (let [config      (client-config/checked config)
        rest-ms     (connecting/await-token-file! config)
        handle      (engine/open (client-config/for-engine config))
        supplier    (token-supplier/supplier config handle)
        config      (dissoc config :token)
        [leader rt] (try
                      [(connecting/await! handle (:connect-timeout-ms config) rest-ms
                                          #(token-supplier/ask! supplier config))
                       (runtime/create config handle (extension supplier))]
                      (catch Throwable t
                        (token-supplier/close! supplier)
                        (connecting/abandon! handle)
                        (throw t)))]
    (try
      (when supplier
        (swap! (:at-close rt) conj #(token-supplier/close! supplier)))
      (doto rt (opening/begin-client! leader))
      (catch Throwable t
        (connecting/abandon! handle)
        (closing/close! rt true)
        (throw t)))))
