(ns quorate.ring.api.console
  "Serves the console's static files. They contain no data, so they need no token."
  (:require [clojure.java.io :as io]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response])
  (:import (java.net URL)
           (java.util Properties)))

(set! *warn-on-reflection* true)

(defn- resource
  "Uses the loader of this code, because the context class loader of an application server may not see the console."
  ^URL [path]
  (io/resource path (.getClassLoader (class resource))))

(defn- uplot
  "A file of whichever uPlot WebJar is on the class path; nil if the application has left it out."
  [file]
  (when-let [pom (resource "META-INF/maven/org.webjars.npm/uplot/pom.properties")]
    (with-open [in (io/input-stream pom)]
      (let [version (.getProperty (doto (Properties.) (.load in)) "version")]
        (resource (str "META-INF/resources/webjars/uplot/" version "/dist/" file))))))

(def ^:private policy
  "Whatever users have stored, the browser runs only our scripts, parses no string as HTML, and contacts no one else."
  (str "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; "
       "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
       "require-trusted-types-for 'script'; trusted-types 'none'"))

(defn- file-response [subtype url]
  (if url
    (with-open [in (io/input-stream url)]
      (-> (response/answer 200 (str "text/" subtype "; charset=utf-8") (.readAllBytes in))
          (response/header "Content-Security-Policy" policy)
          (response/header "X-Content-Type-Options" "nosniff")
          (response/header "Cache-Control" "no-cache")))
    (response/sentence 404 "The console has no such file.")))

(def ^:private asset-path
  "Allows no dot but the extension's, so a path cannot leave the console's directory."
  #"_page/(?:[a-z]+/)?[a-z-]+\.(?:js|css)")

(defn asset?
  "Whether the decoded path `k` has the form of one of the console's scripts or style sheets."
  [k _]
  (some? (re-matches asset-path k)))

(defn asset
  "The response with a script or style sheet."
  [_ {{:keys [^String file]} :path-params}]
  (file-response (if (.endsWith file ".js") "javascript" "css")
                 (case file
                   "vendor/uplot.js"  (uplot "uPlot.esm.js")
                   "vendor/uplot.css" (uplot "uPlot.min.css")
                   (resource (str "quorate/page/" file)))))

(defn browser?
  "Whether the request asks for a web page."
  [_ {:keys [request-method headers]}]
  (and (contains? #{:get :head} request-method) (request/accepts? headers "text/html")))

(defn index
  "The response with the console's page."
  [_ _]
  (file-response "html" (resource "quorate/page/index.html")))
