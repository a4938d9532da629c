(ns quorate.ring.http.conditions
  "If-Match and If-None-Match (RFC 9110, section 13.1), as a map of the two. Each is absent, `:any` for `*`, or the set
  of revisions of its ETags. The other conditional headers compare times, which keys do not have; they are ignored, as
  13.1.3 and 13.1.4 require."
  (:require [clojure.string :as str]
            [quorate.ring.http.request :as request]))

(set! *warn-on-reflection* true)

(defn etag
  "The ETag of a revision. It is strong, because a key's bytes never change without its revision."
  [revision]
  ;; `str` of three would allocate a sequence and a string for each, at every write.
  (-> (StringBuilder.) (.append \") (.append (str revision)) (.append \") .toString))

;; --- headers

(def ^:private element
  "An element of a list of entity tags with the comma behind it. Elements may be empty (5.6.1.2), tags may have commas
  inside (8.8.3)."
  #"[ \t]*(?:(W/)?\"([^\"]*)\")?[ \t]*(?:,|\z)")

(defn- tags
  "The entity tags of a list, `[weak? text]` each."
  [header ^String text]
  (let [matcher (re-matcher element text)
        end     (.length text)]
    (loop [at 0, found []]
      (if (= at end)
        found
        (if (.lookingAt (.region matcher at end))
          (recur (.end matcher)
                 (cond-> found
                   (.group matcher 2) (conj [(some? (.group matcher 1)) (.group matcher 2)])))
          (request/refuse 400 header " must be * or ETags in double quotes, separated by commas."))))))

(defn- revision
  "The revision whose ETag is `text`; nil if there is none. ETags are compared as strings: \"07\" is not \"7\"."
  [text]
  (when (re-matches #"0|[1-9][0-9]{0,18}" text)
    (parse-long text)))

(defn- demand [value header weak-too?]
  (when-let [text (some-> value str/trim)]
    (if (= "*" text)
      :any
      (let [found (tags header text)]
        ;; An empty list usually comes from an unset variable in a script.
        (when (empty? found)
          (request/refuse 400 header " has no ETag."))
        (into #{} (keep (fn [[weak? text]] (when (or weak-too? (not weak?)) (revision text)))) found)))))

(defn of-headers
  "The condition in the headers of a request: `{:match x :none-match x}`, or nil. Repeated headers are one list, joined
  by ring (5.3)."
  [headers]
  ;; If-Match uses strong comparison, in which a weak tag never matches; If-None-Match weak comparison (13.1.1, 13.1.2,
  ;; 8.8.3.2).
  (let [match      (demand (get headers "if-match") "If-Match" false)
        none-match (demand (get headers "if-none-match") "If-None-Match" true)]
    (when (or match none-match)
      (cond-> {:match match, :none-match none-match}
        (and (= #{} match) (str/includes? (get headers "if-match") "W/\"")) (assoc :weak? true)))))

;; --- evaluation

(defn- named? [demanded revision]
  (and (some? revision)
       (or (= :any demanded) (contains? demanded revision))))

(defn failed
  "The header whose condition fails for a key at `revision` (nil if the key does not exist): `:match`, which is checked
  first (13.2.2), or `:none-match`; nil if the condition holds."
  [{:keys [match none-match]} revision]
  (cond (and match (not (named? match revision)))          :match
        (and none-match (named? none-match revision))      :none-match))

(defn sentence
  "The error message for a failed condition."
  [{:keys [weak?]} failed]
  (case failed
    :match      (if weak?
                  (str "If-Match failed: a weak ETag never matches. A proxy that compresses responses adds the W/; "
                       "send the ETag without it.")
                  "If-Match failed: the key does not exist, or has changed.")
    :none-match "If-None-Match failed: the key exists, and its ETag matches."))
