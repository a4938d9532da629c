(ns quorate.tools.formats
  "Detects whether input is JSON Lines, CSV with a header, plain lines, or a dump from etcd or Consul, and refuses input
  that it would misread."
  (:require [clojure.string :as str]
            [quorate.common.chunks :as chunks]
            [quorate.ring.formats.export-marks :as marks]
            [quorate.ring.json :as json]
            [quorate.tools.csv :as csv]
            [quorate.tools.dumps :as dumps]
            [quorate.tools.entries :as entries]
            [quorate.tools.line-reader :as line-reader]
            [quorate.tools.separator :as separator])
  (:import (clojure.lang ExceptionInfo)
           (java.io ByteArrayInputStream ByteArrayOutputStream InputStream PushbackInputStream SequenceInputStream)
           (java.nio.charset StandardCharsets)
           (java.util.regex Pattern)))

(set! *warn-on-reflection* true)

(def ^:private ^:const sample-lines 20)
(def ^:private ^:const sample-bytes 8192)
(def ^:private patience-ms "How long the first plain lines wait for a header that would make them a title." 500)

(defn- skipping
  "`stream` after its first `n` lines."
  [stream n]
  (let [in (PushbackInputStream. stream)]
    (loop [left (long n), previous 0]
      (when (or (pos? left) (= 13 previous))
        (let [c (long (.read in))]
          (cond (neg? c)                       nil
                (and (= 13 previous) (= 10 c)) (recur left c)
                (zero? left)                   (.unread in (int c))
                :else                          (recur (if (or (= 10 c) (= 13 c)) (dec left) left) c)))))
    in))

(defn- header-separator
  "The separator with which `line` is a CSV header, or nil."
  [{:keys [separator] :as options} line]
  (first (for [candidate (concat (when (and (:given? separator) (not= " " (:text separator))) [separator])
                                 (map separator/of-text ["," ";" "\t" "|"]))
               :when     (csv/header? options (str/split (str/replace line "\"" "")
                                                         (re-pattern (Pattern/quote (:text candidate)))))]
           candidate)))

(defn- header?
  "A later line such as `columns id,key,value` is more likely a plain line."
  [options first? line]
  (and (header-separator options line) (or first? (not (re-find #"^[^\s,;|\"]+ " line)))))

(defn- json-line? [line]
  (re-find #"^\s*\{\s*[\"'][^\"']*[\"']\s*:" line))

(defn- wrong-container [text line]
  (cond (re-find #"(?s)^quorsnap.\x00" text)
        "begins a backup; use quorate restore, or read its keys with quorate export --from"

        (re-find #"^(?:\x1f\uFFFD|PK\x03\x04|\(\uFFFD/\uFFFD|\uFFFD7zXZ|BZh\d1AY|\x00)" line)
        "is not text; unpack the file, or save it as CSV in UTF-8"

        (re-find #"^\s*(?:\[\s*\{|[\[{][ \t]*[\r\n])" text)
        (str "begins a JSON document; convert it to one object per line, for example with jq -c. If it is from Consul, "
             "its values are base64, so use quorate import --format consul instead")))

(defn- as-dump
  "What `dumps/recognize` has found, for a reader that takes dumps only if it is `structured?`."
  [{:keys [format problem empty?]} structured?]
  (cond problem                   {:problem problem}
        (and format structured?)  {:format format}
        (and format (not empty?)) {:problem (str "begins a dump from " (dumps/sources format) "; use quorate import")}))

(defn- detect
  "Returns the `:format`, or a `:problem`, with the `:number` of the line that shows it. The result is `:certain?` if no
  further line can change it."
  [text {:keys [format separator skip key-column value-column structured?] :as options}]
  (let [lines   (->> (map vector (iterate inc (inc (long skip))) (str/split text #"\r\n?|\n"))
                     (remove #(re-matches #"[\s,;]*" (second %)))
                     (take sample-lines))
        [number line] (first lines)
        start?  (fn [[n line]]
                  (or (json-line? line) (header? options (= n number) line) (and structured? (= "[" (str/trim line)))))
        [start] (first (filter start? lines))
        format  (or format (when (or key-column value-column) "csv"))
        found   (when-not format (dumps/recognize text))
        dump    (as-dump found structured?)
        problem (when line (wrong-container text line))
        lf?     (str/includes? (str/trim text) "\n")]
    (merge {:number   number
            :line     line
            :certain? (or (= "lines" format)
                          dump
                          (and (not (:undecided? found))
                               (or (and line (or problem format start))
                                   (and lf? (= sample-lines (count lines))))))}
           (cond dump                                dump
                 (dumps/sources format)              {:format format}
                 (or (= "lines" format) (nil? line)) {:format (or format (if structured? "jsonl" "lines"))}
                 problem                             {:problem problem}
                 format                              {:format format}
                 (= start number)                    {:format (if (json-line? line) "jsonl" "csv")}

                 start       {:problem (str "precedes the header or JSON in line " start "; give --skip "
                                            (dec (long start)) (when-not structured? ", or --format lines"))}
                 structured? {:format (if (re-find #"^\s*\{" line) "jsonl" "csv")}

                 (and (re-find #"\r." text) (not lf?))
                 {:problem "contains a carriage return; convert line ends with tr '\\r' '\\n', or give --format lines"}

                 (or (#{"," ";" "\t"} (:text separator)) (and (next lines) (re-matches #"(?i)key\W+value" line)))
                 {:format "lines"
                  :notice (str "Line " number " is stored as data. If it is a header, give --key-column and "
                               "--value-column, or --skip; otherwise --format lines silences this warning.")}

                 :else {:format "lines"}))))

(defn- examine
  "Returns `[(detect text) stream]` for the first lines, and the whole stream. It reads until the result is `:certain?`,
  so that it does not depend on how a pipe divides the input. But any plain line could be the title of a table, and a
  slow pipe of them must not be held up: after a short wait, the lines so far decide."
  [^InputStream stream detect]
  (let [sample (ByteArrayOutputStream.)
        whole  #(SequenceInputStream. (ByteArrayInputStream. (.toByteArray sample)) %)]
    (loop [deadline nil]
      (let [text     (.toString sample StandardCharsets/UTF_8)
            full?    (= sample-bytes (.size sample))
            lines    (subs text 0 (inc (max (.lastIndexOf text "\n") (.lastIndexOf text "\r"))))
            detected (detect (if full? text lines))]
        (if (or full? (:certain? detected))
          [detected (whole stream)]
          (let [deadline (when (and (:line detected) (= "lines" (:format detected)))
                           (or deadline (chunks/deadline patience-ms)))
                read     #(chunks/read-some stream (- sample-bytes (.size sample)))
                pending  (when deadline (chunks/in-background read))]
            (if (and pending (not (chunks/done-by? pending deadline)))
              [detected (whole (chunks/resumed pending stream))]
              (if-let [^bytes chunk (if pending (chunks/result pending) (read))]
                (do (.writeBytes sample chunk)
                    (recur deadline))
                [(detect text) (whole (InputStream/nullInputStream))]))))))))

(defn- with-line-feeds
  "`stream` with LF for CR and CRLF. JSON has no carriage return within a string."
  [stream]
  (let [after-cr? (volatile! false)]
    (chunks/stream #(when-let [^bytes chunk (chunks/read-some stream)]
                      (let [text (String. chunk StandardCharsets/ISO_8859_1)
                            own  (if (and @after-cr? (.startsWith text "\n")) (subs text 1) text)]
                        (vreset! after-cr? (.endsWith text "\r"))
                        (-> own (.replace "\r\n" "\n") (.replace "\r" "\n")
                            (.getBytes StandardCharsets/ISO_8859_1)))))))

(def ^:private ^:const mark-bytes-max "A longer line is not decoded twice." 100)

(defn- mark-of [^bytes line]
  (when (<= (alength line) mark-bytes-max)
    (marks/mark (String. line StandardCharsets/ISO_8859_1))))

(defn- follow-marks!
  "Replaces the `state` of `quorate.ring.formats.export-marks` by `(f state)`. Returns nil, or a record's problem."
  [state number f]
  (try (swap! state f)
       nil
       (catch ExceptionInfo e
         (reset! state :unknown)
         {:number number, :problem (str "shows that the input is not whole. " (entries/phrase e))})))

(defn- json-records [stream {:keys [skip keyspace]}]
  (let [reader  (line-reader/open (with-line-feeds stream) entries/record-bytes-max)
        counter (atom skip)
        state   (atom (when (pos? (long skip)) :unknown))]
    (fn []
      (if-let [line (line-reader/next-line reader)]
        (let [number (swap! counter inc)]
          (cond (= :too-long line)
                {:number number, :problem (str "is longer than " entries/record-bytes-max " bytes")}

                (separator/blank? line (:octets separator/default)) (recur)
                (mark-of line) (or (follow-marks! state number #(marks/after % (mark-of line))) (recur))
                :else (entries/record number keyspace #(json/read-object (entries/utf-8 line) entries/fields))))
        (follow-marks! state @counter marks/check-finished)))))

(defn- open-csv [stream line {given :separator, :as options}]
  (if (some->> (:text given) (re-find #"[\"\r\n]"))
    {:number 1, :problem "cannot be split at a quotation mark or line break; choose another --separator"}
    (csv/open stream (assoc options :separator (or (when (:given? given) given)
                                                   (header-separator options (str line))
                                                   (separator/of-text (or (re-find #"[,;\t]" (str line)) ",")))))))

(defn open
  "Begins to read a UTF-8 `stream`. Returns `{:next-record f}`, where `(f)` is the next record of
  `quorate.tools.entries` or nil; or `{:lines stream}`, perhaps with a `:notice`; or `{:dump format :stream stream}` for
  `dumps/read!`. Refused input has a single record, with the problem. Only its end shows whether a dump or an export is
  whole, so an export also has its `:stream`, to be saved instead of read.

  `options`: `:format`, `:separator`, `:key-column`, `:value-column`, lines to `:skip`, the default `:keyspace`, and
  `:structured?` to allow dumps and rule out plain lines."
  [stream options]
  (let [options           (update options :skip #(or % 0))
        [detected stream] (examine (skipping stream (:skip options)) #(detect % options))
        opened            (case (:format detected)
                            "lines"           {:lines stream, :notice (:notice detected)}
                            "jsonl"           {:next-record (json-records stream options)
                                               :stream      (when (some-> (:line detected) marks/mark) stream)}
                            "csv"             (open-csv stream (:line detected) options)
                            ("etcd" "consul") {:dump (:format detected), :stream stream}
                            nil               detected)]
    (if (:problem opened)
      (let [pending (atom (select-keys opened [:number :problem]))]
        {:next-record #(first (reset-vals! pending nil))})
      opened)))
