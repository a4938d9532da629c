(ns quorate.impl.logs.reader.cursor
  "Walks a log's entries in prefetched pages, and detects gaps from their consecutive numbers.

  Pages come from the local replica. That is safe because keys are ordered by revision: new entries always sort last."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.logs.reader.position :as position]
            [quorate.impl.logs.reads :as reads]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn cursor
  "A cursor at the position `start`, which was stored at `revision`. Not thread-safe."
  [log start revision]
  {:log   log
   :mark  (volatile! start)
   :page  (volatile! nil)
   :ahead (volatile! nil)
   ;; A reader that starts at a future offset passes over entries deliberately.
   :early (when (>= (long (first (or (:at start) [0]))) (long revision)) start)})

(defn mark
  "The mark of the last entry passed."
  [cursor]
  @(:mark cursor))

(defn seek!
  "Moves the cursor to `to`, a mark."
  [{:keys [mark page ahead]} to]
  (vreset! mark to)
  (vreset! page nil)
  (vreset! ahead nil))

(defn restorer
  "A function that moves the cursor back to where it is now, without fetching its page again."
  [{:keys [mark page ahead]}]
  (let [saved (mapv (juxt identity deref) [mark page ahead])]
    #(doseq [[field value] saved] (vreset! field value))))

(defn peek-entry
  "The next entry if it has been fetched, otherwise nil."
  [cursor]
  (first @(:page cursor)))

(defn pass!
  "Moves past `entry` if it is the next one."
  [cursor entry]
  (when (identical? entry (peek-entry cursor))
    (vreset! (:mark cursor) entry)
    (vswap! (:page cursor) next))
  nil)

(defn- scan-after! [{:keys [rt] :as log} mark]
  (reads/scan! log (position/scan-key log mark) abi/scan-entries-max))

(defn fetch!
  "Loads the next page and prefetches the one after it. Returns false if there are no new entries."
  [{:keys [log mark page ahead]}]
  (let [pending (or @ahead (scan-after! log @mark))
        ;; Cleared first, so that the next call retries a failed read.
        _       (vreset! ahead nil)
        {:keys [entries more?]} @pending]
    (vreset! page (seq entries))
    (when more?
      (vreset! ahead (scan-after! log (peek entries))))
    (some? @page)))

(defn- early? [cursor]
  (or (:early? (mark cursor)) (identical? (:early cursor) (mark cursor))))

(defn passed-over
  "If the cursor waits for a future offset and entries were appended before that: a position that counts them as seen."
  [{:keys [log] :as cursor}]
  (when (early? cursor)
    (let [{:keys [at] :as start}      (mark cursor)
          {:keys [appended revision]} @(reads/total! log)
          before-start?               #(<= (long %) (long (first at)))]
      (when (and (> (long (:count appended)) (position/number start))
                 (or (before-start? revision)
                     ;; While an earlier entry remains, no later one can have been trimmed.
                     (and (empty? (:entries @(scan-after! log start)))
                          (some->> (reads/oldest log) (reads/offset log) before-start?))))
        {:at at, :seen appended, :early? true}))))

(defn gap-before
  "If entries before `entry`, the next one, were trimmed: `{:position p :to offset}`, where to resume."
  [cursor entry]
  (when (> (position/number entry) (inc (position/number (mark cursor))))
    (let [log (:log cursor)]
      (when (or (not (early? cursor))
                (and (:keep (reads/options log))
                     (<= (position/number entry) (position/number (or (reads/oldest log) entry)))))
        {:position (position/before log (:at (position/of log (mark cursor))) entry)
         :to       (reads/offset log entry)}))))

(defn gap-at-end
  "Like [[gap-before]], if the log was trimmed to nothing, so that no entry reveals the gap."
  [{:keys [log] :as cursor}]
  (let [{:keys [count appended revision] :as total} @(reads/total! log)]
    (when (and (zero? (long count))
               (> (long (:count appended)) (position/number (mark cursor)))
               (not (early? cursor)))
      {:position (position/at-end total), :to (inc (long revision))})))
