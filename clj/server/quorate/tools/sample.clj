(ns quorate.tools.sample
  "Reads the beginning of the input until its format is known, so that the result does not depend on how a pipe happens
  to divide it."
  (:require [quorate.common.chunks :as chunks])
  (:import (java.io ByteArrayInputStream ByteArrayOutputStream IOException InputStream SequenceInputStream)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private ^:const sample-bytes 8192)

(def ^:private patience-ms "How long the first plain lines wait for a header that would make them a title." 500)

(defn- read-more [stream ^ByteArrayOutputStream sample]
  (chunks/read-some stream (- sample-bytes (.size sample))))

(defn- add!
  "Adds `chunk`, or the end of the input for nil, and detects the format. An unfinished line is left out."
  [^ByteArrayOutputStream sample ^bytes chunk detect]
  (some->> chunk (.writeBytes sample))
  (let [text (.toString sample StandardCharsets/UTF_8)]
    (if (or (nil? chunk) (= sample-bytes (.size sample)))
      (assoc (detect text) :certain? true)
      (detect (subs text 0 (inc (max (.lastIndexOf text "\n") (.lastIndexOf text "\r"))))))))

(defn- checked-rest
  "The input from the `pending` read on. It fails if the rest of the sample shows that these are not plain lines."
  ^InputStream [^InputStream stream sample pending detect]
  (let [read-next (volatile! #(chunks/result pending))
        ended?    (volatile! false)
        checked   (fn []
                    (when-let [read @read-next]
                      (let [chunk                             (read)
                            {:keys [certain? number problem]} (add! sample chunk detect)]
                        (when (and certain? problem)
                          (throw (IOException. (str "line " number " " problem
                                                    ". The lines that arrived earlier were loaded as plain lines"))))
                        (vreset! read-next (when-not certain? #(read-more stream sample)))
                        (vreset! ended? (nil? chunk))
                        chunk)))]
    (chunks/stream #(or (checked) (when-not @ended? (chunks/read-some stream))))))

(defn examine
  "Returns `[(detect text) stream]` for the first complete lines whose result is `:certain?`, and the whole stream.

  Any plain line could be the title of a table. A slow pipe of them must not be held up for good, so after a short wait
  they are passed on, and checked as they arrive."
  [^InputStream stream detect]
  (let [sample (ByteArrayOutputStream.)
        head   #(ByteArrayInputStream. (.toByteArray sample))]
    (loop [{:keys [certain? format line] :as detected} (detect ""), ended? false, deadline nil]
      (cond ended?   [detected (head)]
            certain? [detected (SequenceInputStream. (head) stream)]

            (and line (= "lines" format))
            (let [deadline (or deadline (chunks/deadline patience-ms))
                  pending  (chunks/in-background #(read-more stream sample))]
              (if (chunks/done-by? pending deadline)
                (let [chunk (chunks/result pending)]
                  (recur (add! sample chunk detect) (nil? chunk) deadline))
                [detected (SequenceInputStream. (head) (checked-rest stream sample pending detect))]))

            :else
            (let [chunk (read-more stream sample)]
              (recur (add! sample chunk detect) (nil? chunk) deadline))))))
