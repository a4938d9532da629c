(ns quorate.console.browser
  "Drives Chromium through the W3C WebDriver protocol."
  (:require [clojure.java.io :as io]
            [quorate.clusters :as clusters]
            [quorate.ring.client :as client]
            [quorate.ring.json :as json])
  (:import (java.lang ProcessBuilder$Redirect ProcessHandle)
           (java.util Base64 List)))

(set! *warn-on-reflection* true)

(def ^:dynamic *session* "The URL of the browser's session." nil)

(defn- call [method url body]
  (let [{:keys [status text]} (client/request method url :body (some-> body json/write))
        {:strs [value]}       (json/read text)]
    (if (= 200 status) value (throw (ex-info (str url ": " (get value "message")) {})))))

(defn command [path body]
  (call "POST" (str *session* path) body))

(defn devtools [cmd params]
  (command "/goog/cdp/execute" {"cmd" cmd, "params" params}))

(defn js
  "The value of a JavaScript function body, which may use `await` and `args`."
  [script & args]
  (command "/execute/sync"
           {"script" (str "return (async (...args) => {" script "})(...arguments)"), "args" (vec args)}))

(def ^:private capabilities
  {"goog:loggingPrefs"   {"browser" "SEVERE"}
   "timeouts"            {"script" 60000}
   "acceptInsecureCerts" true ; the tests' own CA
   "goog:chromeOptions"  {"args" ["--headless=new" "--no-sandbox" "--disable-dev-shm-usage" "--hide-scrollbars"
                                  "--disable-gpu" "--disable-component-update" "--no-proxy-server"
                                  "--disable-features=BackForwardCache" "--window-size=1280,900"
                                  "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1"]}})

(defn with-browser
  "A fixture that binds [[*session*]]."
  [f]
  (let [[address] (clusters/free-addresses 1)
        base      (str "http://" address)
        driver    (-> (ProcessBuilder. ^List (vector "chromedriver" (str "--port=" (re-find #"\d+$" address))))
                      (.redirectErrorStream true)
                      (.redirectOutput ProcessBuilder$Redirect/DISCARD)
                      .start)]
    (try
      (clusters/eventually #(get (call "GET" (str base "/status") nil) "ready"))
      (let [created (call "POST" (str base "/session") {"capabilities" {"alwaysMatch" capabilities}})]
        (binding [*session* (str base "/session/" (get created "sessionId"))]
          (try (f) (finally (call "DELETE" *session* nil)))))
      (finally
        (run! #(.destroy ^ProcessHandle %) (.toList (.descendants driver)))
        (.destroy driver)))))

(def ^:private key-codes
  {:tab "\uE004", :enter "\uE007", :escape "\uE00C", :left "\uE012", :right "\uE014", :down "\uE015"})

(defn keys!
  "Types strings and named keys wherever the focus is."
  [& inputs]
  (let [actions (for [input inputs, k (key-codes input input), type ["keyDown" "keyUp"]]
                  {"type" type, "value" (str k)})]
    (command "/actions" {"actions" [{"type" "key", "id" "keyboard", "actions" actions}]})))

(defn click!
  "Clicks at a point of the window. `nth-click` is 2 for the second click of a double click."
  [[x y] nth-click]
  (doseq [type ["mousePressed" "mouseReleased"]]
    (devtools "Input.dispatchMouseEvent" {"type" type, "x" x, "y" y, "button" "left", "clickCount" nth-click})))

(defn scheme! [scheme]
  (devtools "Emulation.setEmulatedMedia" {"features" [{"name" "prefers-color-scheme", "value" scheme}]}))

(defn screen! [width height]
  (devtools "Emulation.setDeviceMetricsOverride"
            {"width" width, "height" height, "deviceScaleFactor" 1, "mobile" false}))

(defn errors
  "The uncaught exceptions and policy violations since the last call."
  []
  (for [{:strs [source message]} (command "/se/log" {"type" "browser"}) :when (not= "network" source)]
    message))

(defn screenshot! [file]
  (io/make-parents file)
  (io/copy (.decode (Base64/getDecoder) ^String (call "GET" (str *session* "/screenshot") nil)) (io/file file)))
