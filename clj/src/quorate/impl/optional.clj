(ns quorate.impl.optional
  "Loads optional dependencies on first use, from any thread."
  (:require [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (clojure.lang RT)
           (quorate.impl Vars)))

(set! *warn-on-reflection* true)

(def ^:private own-loader (.getClassLoader Vars))

(defn- visible? [loader lib]
  (let [path (str/replace (namespace-munge lib) "." "/")]
    (and loader (some #(io/resource (str path %) loader) [".clj" "__init.class"]))))

(defn- loaded? [sym]
  (and (find-ns (symbol (namespace sym))) (some-> (find-var sym) bound?)))

(defn resolve-var
  "Loads and returns the var named by the qualified symbol `sym`, or nil if its namespace is not on the class path."
  [sym]
  (let [lib (namespace sym)]
    (cond
      ;; Avoids the require lock, whose holder may be waiting for this thread.
      (loaded? sym)                  (find-var sym)
      (visible? own-loader lib)      (Vars/resolve lib (name sym))
      ;; A library added at a REPL is visible only to the caller's loader.
      (visible? (RT/baseLoader) lib) (locking RT/REQUIRE_LOCK (requiring-resolve sym)))))
