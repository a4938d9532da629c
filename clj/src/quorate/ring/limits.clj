(ns quorate.ring.limits
  "Limits on HTTP clients.")

(set! *warn-on-reflection* true)

(def defaults
  "Times are in milliseconds.

    :connections-max   open connections
    :header-bytes-max  size of the request line and headers, and therefore of a key
    :body-bytes-max    size of a request body; the default is the engine's largest command
    :idle-ms           time without traffic while the server waits for a request or its body
    :header-ms         time from the first byte of a request to the end of its headers
    :body-ms           time to send the request body
    :send-ms           time to receive each 8 MiB of the response"
  {:connections-max 1024, :header-bytes-max 16384, :body-bytes-max (* 8 1024 1024)
   :idle-ms 30000, :header-ms 10000, :body-ms 30000, :send-ms 60000})

(def ranges
  "Each limit with its environment variable, minimum and maximum."
  [[:connections-max  "HTTP_CONNECTIONS"  8    100000]
   [:header-bytes-max "HTTP_HEADER_BYTES" 1024 1048576]
   [:body-bytes-max   "HTTP_BODY_BYTES"   1    (:body-bytes-max defaults)]
   [:idle-ms          "HTTP_IDLE_MS"      100  3600000]
   [:header-ms        "HTTP_HEADER_MS"    100  600000]
   [:body-ms          "HTTP_BODY_MS"      100  600000]
   [:send-ms          "HTTP_SEND_MS"      100  600000]])

(defn body-budget
  "How many bytes of request bodies to hold at once. A body is copied several times on its way to the engine, so the
  budget is a small share of the heap, but always enough for the largest value."
  [^long heap-bytes]
  (-> (quot heap-bytes 16)
      (min (* 128 1024 1024))
      (max (long (:body-bytes-max defaults)))))
