(ns quorate.tools.wire
  "HTTP/1.1 on a connected socket, for the command line and the loader."
  (:import (java.io IOException OutputStream)
           (java.net Socket)
           (java.nio.charset StandardCharsets)
           (org.apache.hc.core5.http ClassicHttpRequest ClassicHttpResponse HttpEntity HttpRequest)
           (org.apache.hc.core5.http.config Http1Config)
           (org.apache.hc.core5.http.impl.io DefaultBHttpClientConnection)
           (org.apache.hc.core5.http.io HttpMessageWriter HttpMessageWriterFactory)
           (org.apache.hc.core5.http.io.entity EntityTemplate)
           (org.apache.hc.core5.http.message BasicLineFormatter MessageSupport RequestLine)
           (org.apache.hc.core5.io IOCallback)
           (org.apache.hc.core5.util CharArrayBuffer)))

(set! *warn-on-reflection* true)

(def ^:private ^String crlf "\r\n")

(def ^:private ^:const usual-head-chars 256)

(defn- head
  "The request line and the headers of `request`, one byte for each character."
  ^bytes [^HttpRequest request]
  (let [text (CharArrayBuffer. (int usual-head-chars))]
    (.formatRequestLine BasicLineFormatter/INSTANCE text (RequestLine. request))
    (.append text crlf)
    (doseq [header (.getHeaders request)]
      (.formatHeader BasicLineFormatter/INSTANCE text header)
      (.append text crlf))
    (.append text crlf)
    (.getBytes (.toString text) StandardCharsets/ISO_8859_1)))

(def ^:private head-writers
  "HttpCore's own writer replaces the bytes 0x80 to 0x9F, which UTF-8 needs, with question marks."
  (reify HttpMessageWriterFactory
    (create [_]
      (reify HttpMessageWriter
        (write [_ request buffer stream]
          (.write buffer (head request) stream))))))

(defn open
  "An HTTP connection on `socket`. Each character of a header is sent as one byte; see `quorate.common.header-text`."
  ^DefaultBHttpClientConnection [^Socket socket ^Http1Config config]
  (doto (DefaultBHttpClientConnection. config nil nil nil nil head-writers nil)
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
