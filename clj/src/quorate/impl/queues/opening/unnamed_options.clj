(ns quorate.impl.queues.opening.unnamed-options
  "Warns of stored options that delete or refuse data although the program does not name them. Options merge, so one
  that is removed from a program stays in effect."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.impl.queues.storage.catalog :as catalog]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private effects
  {:keep  "removes entries even if they have not been read"
   :limit "makes writes wait, and then fail, when it is reached"})

(defn named!
  "Records that this process knows about the options in `opts`, so that it is not warned of them."
  [target opts]
  (doseq [k (keys effects)
          :when (or (contains? opts k) (some? (:replace-options? opts)))]
    (notes/add! target [:named k])))

(defn- warn! [{:keys [kind] :as target} stored]
  (doseq [[k effect] effects
          :when (and (k stored) (notes/add! target [:named k]))]
    (log/warn (str "The " (name kind) " " (pr-str (:name target)) " has the stored option " k " " (pr-str (k stored))
                   ", which this program does not name. It still applies, and " effect ". To remove it, open the "
                   (name kind) " with :replace-options? true (in Java, replaceOptions(true)). To keep it, name it or"
                   " pass false."))))

(defn check!
  "Warns once of each such option of `target`, which was opened with `opts`. Does not block."
  [target opts]
  (named! target opts)
  (futures/on-complete! (futures/attempt #(catalog/options! target :local))
                        (fn [stored failure]
                          (if failure
                            (log/debug failure "Failed to read the options of" (pr-str (:name target)))
                            (warn! target stored)))))
