(ns quorate.load-short-reads-test
  "Input that arrives in pieces. A CSV separator that straddled two reads used to leave its end in the value, and the
  format was detected from whatever the first read returned."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cli.support :as cli]
            [quorate.clusters :refer [eventually]]
            [quorate.common.input :as input]
            [quorate.ring.api :as api]
            [quorate.tools.formats :as formats]
            [quorate.tools.line-reader :as line-reader]
            [quorate.tools.separator :as separator])
  (:import (java.io ByteArrayInputStream IOException InputStream SequenceInputStream)
           (java.nio.channels Channels Pipe)
           (java.nio.charset StandardCharsets)
           (java.util Collection Collections)))

(set! *warn-on-reflection* true)

(defn- open
  "The `:notice`, and a function that returns the `:next` entry, problem or plain line."
  [stream options]
  (let [{:keys [lines notice next-record]} (formats/open (input/utf-8 stream) options)
        reader                             (some-> lines (line-reader/open 100000))]
    {:notice notice
     :next   (if reader
               #(some-> ^bytes (line-reader/next-line reader) (String. StandardCharsets/UTF_8))
               #(when-let [{:keys [number entry problem]} (next-record)]
                  [number (or problem (mapv entry ["key" "value"]))]))}))

(defn- read-all
  "Everything that is read from `octets`, if reads end at the positions `cuts`."
  [^bytes octets cuts options]
  (let [ends   (concat cuts [(alength octets)])
        pieces (mapv #(ByteArrayInputStream. octets %1 (- (long %2) (long %1))) (cons 0 ends) ends)
        found  (atom [])]
    (try (let [{:keys [notice next]} (open (SequenceInputStream. (Collections/enumeration ^Collection pieces)) options)]
           (some->> notice (swap! found conj))
           (run! #(swap! found conj %) (take-while some? (repeatedly next))))
         (catch IOException e (swap! found conj (ex-message e))))
    @found))

(def ^:private encodings [["UTF-8" ""] ["UTF-8" "\ufeff"] ["UTF-16LE" "\ufeff"] ["UTF-16BE" "\ufeff"]])

(defn- outcomes
  "The distinct results for `text` in every encoding: unsplit, split at each byte, and split at all of them."
  [text options]
  (with-redefs [formats/patience-ms 600000]
    (vec (distinct (for [[^String charset mark] encodings
                         :let [octets    (.getBytes (str mark text) charset)
                               positions (range 1 (alength octets))]
                         cuts (list* [] positions (map vector positions))]
                     (read-all octets cuts options))))))

(def ^:private clef "\ud834\udd1e")
(def ^:private separators ["," "\t" "::" "~|~" " => " "aaab" "\u00a7" "\u2192" clef "<\u2192\u2192>"])

(defn- separated-by [text]
  {:separator (separator/of-text text), :structured? true})

(deftest csv-is-the-same-wherever-a-read-ends
  (doseq [s separators, [eol last-eol] [["\n" ""] ["\r\n" "\r\n"] ["\r" "\r"]]
          ;; Some values end in the beginning of the separator, also at the end of the input.
          :let [start (subs s 0 (.offsetByCodePoints ^String s (count s) -1))
                rows  [["key" "value"] ["k1" "hello"] ["k2" (str "\"" s "\"\"" eol "\"")] ["\"k3\"" ""]
                       ["k4" (str "\u2190" start)] ["k5" (str "v" start)]]]]
    (is (= [[[2 ["k1" "hello"]] [3 ["k2" (str s "\"" eol)]] [5 ["k3" ""]]
             [6 ["k4" (str "\u2190" start)]] [7 ["k5" (str "v" start)]]]]
           (outcomes (str (str/join eol (map #(str/join s %) rows)) last-eol) (separated-by s)))
        (pr-str s eol))))

(deftest a-separator-may-straddle-the-end-of-any-buffer
  (doseq [s ["~|~" "\u2192"], ^String charset ["UTF-8" "UTF-16"], end [8192 16384 32768 65536], before (range 30)
          :let [filler (.repeat "x" (- (long end) (long before) 10))
                text   (str "key" s "value\na" s filler "\nb" s "hello\n")]]
    (is (true? (= [[2 ["a" filler]] [3 ["b" "hello"]]] (read-all (.getBytes text charset) [] (separated-by s))))
        (pr-str s charset end before))))

(deftest other-formats-are-the-same-wherever-a-read-ends
  (doseq [[text options expected]
          [[(str "\r\n{\"key\":\"a\",\"value\":\"" clef "\"}\r\n\n{\"key\":\"b\",\"value\":\"\\n\"}") {}
            [[2 ["a" clef]] [4 ["b" "\n"]]]]
           [(str "a " clef "\r\n\nb 1\r2\nc 3") {} [(str "a " clef) "" "b 1\r2" "c 3"]]
           ["a 1\r2\nb 3\n" {} ["a 1\r2" "b 3"]]
           ["a 1\nkey,values 2\n" {} ["a 1" "key,values 2"]]
           ["key,value\r\na,1" {:format "lines"} ["key,value" "a,1"]]
           [";;\n\nkey;value\na;1\n" {} [[4 ["a" "1"]]]]
           [";;\n\nkey;value\na;1\n" {:structured? true} [[4 ["a" "1"]]]]
           ["My title\r\nid|name\r\na|1" {:skip 1, :key-column "id", :value-column "name"} [[3 ["a" "1"]]]]]]
    (is (= [expected] (outcomes text options)) text)))

(deftest refusals-and-warnings-are-the-same-wherever-a-read-ends
  (doseq [[text options pattern] [["My export\nof today\nkey,value\na,1\n" {} #"1 .*--skip 2"]
                                  ["My export\nkey,value\na,1\n" {:structured? true} #"1 .*--skip 1"]
                                  ["# all keys\n{\"key\":\"a\"}\n" {} #"1 .*--skip 1"]
                                  ["[\n{\"key\":\"a\"}]\n" {} #"JSON document"]
                                  ["a 1\rb 2\r" {} #"carriage return"]
                                  ["key value\na 1\n" {} #"Line 1 is stored as data"]
                                  ["key,value\na,\"1\nb,2" {} #"2 .*quotation"]]
          :let [[outcome & others] (outcomes text options)]]
    (is (re-find pattern (str outcome)))
    (is (nil? others) text)))

(deftest malformed-utf-16-is-refused
  (doseq [tail [[0x41] [0x34 0xD8] [0x34 0xD8 0x41 0] [0x1E 0xDD 0x41 0]]
          :let [start  (.getBytes "\ufeffkey,value\na,1\nb," "UTF-16LE")
                octets (byte-array (concat start (map unchecked-byte tail)))]
          cut  (range (alength octets))]
    (is (re-find #"UTF-16LE, but has an invalid" (peek (read-all octets [cut] {}))))))

(deftest utf-16-without-a-mark-is-refused-in-every-format
  (doseq [^String charset ["UTF-16LE" "UTF-16BE"], options [{} {:format "lines"} {:format "csv"}]]
    (is (= ["the text looks like UTF-16 without a byte-order mark; save it as UTF-8"]
           (read-all (.getBytes "key,value\na,1\n" charset) [] options)))))

(defn- with-pipe
  "Calls `(f stream write!)`. The stream stays open until `(write! nil)`."
  [^String charset f]
  (let [pipe (Pipe/open)]
    (with-open [in (Channels/newInputStream (.source pipe)), out (Channels/newOutputStream (.sink pipe))]
      (f in #(if % (.write out (.getBytes ^String % charset)) (.close out))))))

(defn- soon [f]
  (deref (future (try (f) (catch IOException e (ex-message e)))) 20000 :stalled))

(deftest a-complete-row-does-not-wait-for-the-next
  (doseq [charset ["UTF-8" "UTF-16LE"]
          [options header row expected] [[(separated-by " => ") "key => value\n" "a => b \n" ["a" "b "]]
                                         [(separated-by "~|~|~") "key~|~|~value\r\n" "a~|~|~b~\r\n" ["a" "b~"]]
                                         [{} "key,value\n" "a,\"b\"\n" ["a" "b"]]
                                         [{} "" "{\"key\":\"a\",\"value\":\"b\"}\n" ["a" "b"]]
                                         [{} "" "a b\n" "a b"]]]
    (with-pipe charset
      (fn [stream write!]
        (let [opened (delay (open stream options))
              next!  (fn [text] (write! text) (soon #(let [item ((:next @opened))] (cond-> item (vector? item) peek))))]
          (is (= expected (next! (str "\ufeff" header row))) charset)
          (is (= expected (next! row)) charset))))))

(deftest plain-lines-go-on-beyond-the-sample-after-a-long-pause
  (with-pipe "UTF-8"
    (fn [stream write!]
      (write! "k 0\n")
      (let [{:keys [next]} (soon #(open stream {}))
            lines          (map #(str "k " %) (range 30000))]
        (future (write! (str/join "\n" (rest lines))) (write! nil))
        (is (true? (= lines (soon #(vec (take-while some? (repeatedly next)))))))))))

(deftest import-writes-the-rows-of-a-slow-pipe-as-they-arrive
  (api/with-server [_ server]
    (with-pipe "UTF-8"
      (fn [^InputStream stream write!]
        (let [stdin System/in]
          (System/setIn stream)
          (try (let [imported (future (cli/output (:url server) "import" "--separator" "~|~"))]
                 (write! "key~|~value\na~|~1\nb~|")
                 (is (eventually #(= "1" (api/text server "GET /a"))))
                 (write! "~2\n")
                 (write! nil)
                 (is (= "Imported 2 keys." (deref imported 60000 :stalled)))
                 (is (= "2" (api/text server "GET /b"))))
               (finally (System/setIn stdin))))))))
