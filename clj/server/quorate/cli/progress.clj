(ns quorate.cli.progress
  "A progress line on standard error, if that is a terminal."
  (:require [quorate.cli.tables :as tables]
            [quorate.common.controls :as controls]
            [quorate.common.text :refer [fmt]]
            [quorate.tools.terminal :as terminal]))

(set! *warn-on-reflection* true)

(def ^:private ^:const redraw-ms 200)
(def ^:private ^:const bar-width 16)
(def ^:private ^:const width "A line that wraps cannot be redrawn." 79)

(defn- bar [^double share]
  (let [full (long (* share bar-width))]
    (fmt "[%s%s] %3d%%" (.repeat "#" full) (.repeat "." (- bar-width full)) (long (* 100 share)))))

(defn line
  "The text for a report: its `:phase`, `:part` of `:parts`, bytes `:done` of `:total`, and `:keys`; all optional.
  With `:entries?`, it counts log entries instead of bytes."
  [label {:keys [phase part parts done total entries?] n :keys} seconds]
  (let [done  (long (or done 0))
        total (long (or total 0))
        size  (if entries? #(fmt "%,d entries" %) tables/size)
        text  (controls/safe-line
               (str label (when (< 1 (long (or parts 1))) (str " " part "/" parts)) (when phase (str " (" phase ")"))
                    (cond (pos? total) (str "  " (bar (min 1.0 (/ (double done) total))) " of " (size total))
                          (pos? done)  (str "  " (size done)))
                    (when n (fmt "  %,d keys" n))
                    "  " seconds " s"))]
    (subs text 0 (min width (count text)))))

(defn- draw! [text]
  (binding [*out* *err*]
    (print (str "\r" text "\u001b[K"))
    (flush)))

(defn- visible?
  "Whether progress is shown. It is not if a caller has redirected `*err*`."
  []
  (and (not (thread-bound? #'*err*)) (not= "dumb" (System/getenv "TERM")) (terminal/terminal? 2)))

(defn- unseen [_])

(defn wanted
  "`report!` if its reports are shown, otherwise nil."
  [report!]
  (when-not (identical? unseen report!)
    report!))

(defn showing
  "Returns `(f report!)`, while showing the latest argument of `report!`; see [[line]]. A nil `label` shows nothing."
  [label f]
  (if (and label (visible?))
    (let [latest  (atom nil)
          ended   (promise)
          began   (System/nanoTime)
          painter (future (loop []
                            (draw! (line label @latest (quot (- (System/nanoTime) began) 1000000000)))
                            (if (deref ended redraw-ms false) (draw! "") (recur))))]
      (try (f #(reset! latest %))
           (finally (deliver ended true)
                    @painter)))
    (f unseen)))
