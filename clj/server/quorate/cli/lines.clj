(ns quorate.cli.lines
  "What `quorate export` and `quorate import` share: the line of an entry, and the count of those left out."
  (:require [clojure.string :as str]
            [quorate.cli.tables :as tables]
            [quorate.common.controls :as controls]
            [quorate.ring.formats.times :as times]
            [quorate.ring.json :as json]))

(set! *warn-on-reflection* true)

(defn line
  "`entry` as a line of JSON Lines, with its line end."
  ^String [entry]
  (str (controls/safe-line (json/write entry)) "\n"))

(defn omitted-as
  "The count to which `entry` adds if it is left out, `:skipped` or `:expired`; otherwise nil."
  [entry]
  (case (times/omission entry)
    :ephemeral :skipped
    :expired   :expired
    nil        nil))

(defn omitted-groups
  "The sentences for the named `groups` of a backup; nil if there are none."
  [groups]
  (when (seq groups)
    (str "An export leaves out the backup's named group" (when (next groups) "s") " "
         (str/join ", " (map pr-str groups))
         ". To reach a group, run quorate restore, and start it in your application on that directory.")))

(defn omissions
  "A sentence for each of those counts that is not zero, and for the `:skipped-groups`."
  [counts]
  (let [skipped (long (or (:skipped counts) 0))
        expired (long (or (:expired counts) 0))
        groups  (omitted-groups (:skipped-groups counts))]
    (cond-> []
      (pos? skipped) (conj (str "Skipped " (tables/amount skipped "ephemeral key") "."))
      (pos? expired) (conj (str "Skipped " (tables/amount expired "key") " whose expiry time has passed."))
      groups         (conj groups))))
