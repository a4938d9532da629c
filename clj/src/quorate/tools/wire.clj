(ns quorate.tools.wire
  "HTTP/1.1 on a connected socket, for the command line and the loader."
  (:import (java.io IOException OutputStream)
           (java.net Socket)
           (java.nio.charset StandardCharsets)
           (org.apache.hc.core5.http ClassicHttpRequest ClassicHttpResponse HttpEntity)
           (org.apache.hc.core5.http.config Http1Config)
           (org.apache.hc.core5.http.impl.io DefaultBHttpClientConnection)
           (org.apache.hc.core5.http.io.entity EntityTemplate)
           (org.apache.hc.core5.http.message MessageSupport)
           (org.apache.hc.core5.io IOCallback)))

(set! *warn-on-reflection* true)

(defn open
  "An HTTP connection on `socket`. Each character of a header is sent as one byte; see `quorate.common.header-text`."
  ^DefaultBHttpClientConnection [^Socket socket ^Http1Config config]
  ;; Without an encoder, HttpCore replaces the bytes 0x80 to 0x9F, which UTF-8 needs, with question marks.
  (doto (DefaultBHttpClientConnection. config nil (.newEncoder StandardCharsets/ISO_8859_1))
    (.bind socket)))

(defn body
  "A request body of `length` of the `octets`, from `offset`. It keeps a failed write from HttpCore, which would close
  the connection before [[exchange]] has read the server's reason."
  ^HttpEntity [^bytes octets offset length]
  (EntityTemplate. (long length) nil nil
                   (reify IOCallback
                     (execute [_ stream]
                       (try (with-open [^OutputStream out stream]
                              (.write out octets (int offset) (int length)))
                            (catch IOException _ nil))))))

(defn exchange
  "Sends `request` and returns the final response, with its body unread. Throws IOException or HttpException.

  A server that rejects a large body may close the connection before all of it is sent, so the response is read even
  after a failed write, which HttpRequestExecutor does not do. If there is none, reading fails too."
  ^ClassicHttpResponse [^DefaultBHttpClientConnection wire ^ClassicHttpRequest request]
  (try (doto wire (.sendRequestHeader request) (.sendRequestEntity request) .flush)
       (catch IOException _ nil))
  (loop []
    (let [response (.receiveResponseHeader wire)]
      (if (< (.getCode response) 200)
        (recur)
        (do (when (MessageSupport/canResponseHaveBody (.getMethod request) response)
              (.receiveResponseEntity wire response))
            response)))))
