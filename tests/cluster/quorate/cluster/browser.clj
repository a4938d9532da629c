(ns quorate.cluster.browser
  "Chromium, by the WebDriver protocol (W3C): the page as people use it."
  (:require [clojure.java.io :as io]
            [quorate.cluster.process :as process]
            [quorate.ring.json :as json])
  (:import (java.io File)
           (java.net URI)
           (java.net.http HttpClient HttpRequest HttpRequest$BodyPublishers HttpResponse$BodyHandlers)
           (java.util Base64 List)))

(set! *warn-on-reflection* true)

(def ^:private ^HttpClient client (HttpClient/newHttpClient))

(defn- ask [base method path body]
  (let [request  (-> (HttpRequest/newBuilder (URI/create (str base path)))
                     (.method method (if body (HttpRequest$BodyPublishers/ofString (json/write body))
                                       (HttpRequest$BodyPublishers/noBody)))
                     (.build))
        answer   (.send client request (HttpResponse$BodyHandlers/ofString))
        {:strs [value]} (json/read (.body answer))]
    (if (= 200 (.statusCode answer))
      value
      (throw (ex-info (str method " " path ": " (get value "message")) {})))))

(defn- driver ^Process [port]
  (.start (doto (ProcessBuilder. ^List (vector "chromedriver" (str "--port=" port)))
            (.redirectErrorStream true)
            (.redirectOutput (File/createTempFile "chromedriver" ".log")))))

(defn with-browser
  "`(f browser)` with a browser window of `width` and `height`."
  [width height f]
  (let [port   (first (process/free-ports 1))
        base   (str "http://localhost:" port)
        driver (driver port)]
    (try
      (process/eventually 20 #(try (get (ask base "GET" "/status" nil) "ready") (catch java.io.IOException _ false)))
      (let [options {"args" ["--headless=new" "--no-sandbox" "--disable-dev-shm-usage" "--hide-scrollbars"
                             (str "--window-size=" width "," height)]}
            session (get (ask base "POST" "/session"
                              {"capabilities" {"alwaysMatch" {"browserName" "chrome", "goog:chromeOptions" options}}})
                         "sessionId")
            browser (str base "/session/" session)]
        (try
          (f browser)
          (finally
            (ask browser "DELETE" "" nil))))
      (finally
        (.destroy driver)))))

(defn open [browser url]
  (ask browser "POST" "/url" {"url" url}))

(defn js
  "The value of the JavaScript `script`, which returns it; `args` are `arguments` there."
  [browser script & args]
  (ask browser "POST" "/execute/sync" {"script" script, "args" (vec args)}))

(defn keys!
  "Presses the keys in `text` where the focus is."
  [browser text]
  (let [element (first (vals (ask browser "GET" "/element/active" nil)))]
    (ask browser "POST" (str "/element/" element "/value") {"text" text})))

(defn style!
  "Shows the page as somebody sees it who prefers `scheme`, \"dark\" or \"light\"."
  [browser scheme]
  (ask browser "POST" "/goog/cdp/execute"
       {"cmd" "Emulation.setEmulatedMedia", "params" {"features" [{"name" "prefers-color-scheme", "value" scheme}]}}))

(defn screen!
  "Shows the page on a phone's screen of that size."
  [browser width height]
  (ask browser "POST" "/goog/cdp/execute"
       {"cmd" "Emulation.setDeviceMetricsOverride"
        "params" {"width" width, "height" height, "deviceScaleFactor" 1, "mobile" true}}))

(defn picture!
  "Writes what the window shows to `file`."
  [browser file]
  (io/make-parents file)
  (with-open [out (io/output-stream file)]
    (.write out (.decode (Base64/getDecoder) ^String (ask browser "GET" "/screenshot" nil)))))
