(ns quorate.cluster.skips
  (:require [quorate.skips :as skips]))

(def skip! skips/skip!)
