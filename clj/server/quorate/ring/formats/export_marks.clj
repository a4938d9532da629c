(ns quorate.ring.formats.export-marks
  "The first and the last line of an export, by which its readers tell a whole one from a part. JSON Lines from other
  sources have neither."
  (:require [quorate.ring.http.request :as request]))

(set! *warn-on-reflection* true)

(def header "The first line of an export." "{\"quorate_export\":\"begin\"}")
(def end "The last line of a whole export." "{\"quorate_export\":\"end\"}")

(defn mark
  "`:begin` or `:end` if the text of a `line` is one of the two, however jq and the like have spaced it."
  [line]
  (some-> (re-matches #"\s*\{\s*\"quorate_export\"\s*:\s*\"(begin|end)\"\s*\}\s*" line) second keyword))

(def ^:private advice "Export it again; or, to import a part on purpose, remove its lines with quorate_export.")

(defn after
  "The state of a reader after a [[mark]]. It starts as nil, or as `:unknown` if the reader skips the first lines.
  Exports may follow each other. Throws like `quorate.ring.json/read` if one is incomplete."
  [state mark]
  (case [state mark]
    [:begin :begin]          (request/refuse 400 "An export is truncated: the next begins before its end. " advice)
    ([nil :end] [:end :end]) (request/refuse 400 "The export has lost its beginning: it has no header. " advice)
    mark))

(defn check-finished
  "Throws like [[after]] if the input must not end in this `state`."
  [state]
  (when (= :begin state)
    (request/refuse 400 "The export is truncated: it has no end marker. " advice)))
