(ns quorate.spi.grants
  "The kinds of grant, for front ends that make and list tokens. Unlike `quorate.spi.tokens`, it loads in no time."
  (:require [quorate.impl.tokens.grants :as grants]))

(set! *warn-on-reflection* true)

(defn- with-field [{k :key, :as grant}]
  (assoc grant :field (-> ^String (name k) (.replace "-" "_") (.replace "?" ""))))

(def lists "See `quorate.impl.tokens.grants/lists`; each also has its `:field` in JSON." (mapv with-field grants/lists))
(def flags "Like [[lists]], for the grants that are true or false." (mapv with-field grants/flags))
