(ns quorate.load.options
  "The command line of `quorate.load`. [[parse]] returns the options, or an error message of one sentence."
  (:require [clojure.string :as str]
            [clojure.tools.cli :as cli]
            [quorate.common.address :as address]
            [quorate.common.connection :as connection]
            [quorate.tools.separator :as separator]
            [quorate.tools.servers :as servers]))

(set! *warn-on-reflection* true)

(def ^:private value-bytes-max
  "The largest value that a ring server accepts by default, minus the framing."
  (- (* 8 1024 1024) 1024))

(defn- whole
  "The text, digits only, as a whole number; nil if it is not one."
  [text]
  (when (re-matches #"[0-9]{1,12}" text) (parse-long text)))

(defn- decimal
  "The text as a decimal number without a sign; nil if it is not one."
  [text]
  (when (re-matches #"[0-9]{1,9}(\.[0-9]{1,6})?" text) (parse-double text)))

(defn- between [low high]
  [#(and (number? %) (<= (double low) (double %) (double high))) (str "it must be a number from " low " to " high)])

(defn- mix
  "The share of reads, 0 to 1, in a text `reads:writes`; nil if the text is invalid."
  [text]
  (when-let [[_ reads writes] (re-matches #"([0-9]{1,9}):([0-9]{1,9})" text)]
    (let [reads (double (parse-long reads)), writes (double (parse-long writes))]
      (when (pos? (+ reads writes))
        (/ reads (+ reads writes))))))

(defn- one-of [& names]
  [:parse-fn #((set names) %)
   :validate [some? (str "it must be " (str/join ", " (butlast names)) " or " (last names))]])

(defn- number-option [parse low high]
  [:parse-fn parse :validate (between low high)])

(def ^:private specification
  [(into ["-c" "--concurrency N" "Connections, each with one operation in flight" :default 32]
         (number-option whole 1 4096))
   (into ["-r" "--rate N" "Operations per second, sent on time even if earlier ones are unanswered"]
         (number-option decimal 0.01 10000000))
   (into ["-d" "--duration S" "Generate load for this many seconds"] (number-option decimal 0.1 100000000))
   (into ["-n" "--count N" "Generate this many operations"] (number-option whole 1 999999999999))
   ["-m" "--mix R:W" "Reads to writes of generated load" :default 0.0 :default-desc "0:1"
    :parse-fn mix :validate [some? "it must be like 90:10"]]
   (into ["-k" "--keys N" "Keys of generated load: load-0 to load-(N-1)" :default 10000] (number-option whole 1 1000000000))
   (into [nil "--distribution D" "How generated load chooses keys: uniform, zipf (exponent 0.99) or sequential" :default "uniform"]
         (one-of "uniform" "zipf" "sequential"))
   (into [nil "--value-size BYTES" "Size of generated values" :default 128] (number-option whole 0 value-bytes-max))
   (into [nil "--read HOW" "Consistency of reads: linearizable, lease or local" :default "linearizable"]
         (one-of "linearizable" "lease" "local"))
   (into [nil "--timeout-ms N" "How long a node may take to answer" :default 5000] (number-option whole 1 600000))
   (into [nil "--retry-ms N" "How long an operation is retried, on all nodes, before it counts as an error"
          :default 30000]
         (number-option whole 0 3600000))
   ["-s" "--separator TEXT" "What ends the key in a line: space, tab, comma, semicolon, or any other text"
    :default separator/default
    :default-desc "space" :parse-fn separator/of-text :validate [some? "it must not be empty"]]
   (into [nil "--format F" "The input's format: lines, jsonl or csv; detected by default"]
         (one-of "lines" "jsonl" "csv"))
   [nil "--key-column NAME" "The CSV column with the keys"]
   [nil "--value-column NAME" "The CSV column with the values; only keys and values are then loaded"]
   (into [nil "--skip LINES" "Ignore this many lines at the start"] (number-option whole 0 999999999999))
   [nil "--server URL,URL" "The same as NODE arguments"]
   [nil "--token-file FILE" "The access token; by default QUORATE_TOKEN or QUORATE_TOKEN_FILE"]
   [nil "--ca FILE" "The CA certificate for HTTPS; by default QUORATE_CA"]
   (into [nil "--timeout SECONDS" "--timeout-ms in seconds"] (number-option whole 1 600))
   [nil "--strict" "Stop at the first invalid line"]
   [nil "--plot FILE.svg" "Draw rate and latency over time" :parse-fn identity
    :validate [#(str/ends-with? % ".svg") "it must be the name of a file that ends in .svg"]]
   [nil "--json" "Print the summary as one JSON object"]
   ["-h" "--help" "Show this"]])

(def ^:private shapes-generated-load [:mix :keys :distribution :value-size])
(def ^:private shapes-lines [:strict :separator :format :key-column :value-column :skip])

(defn help
  "The text of --help."
  [summary]
  (str "Usage: quorate-load [OPTIONS] [NODE...] < lines
       quorate-load --duration S [OPTIONS] [NODE...]

Writes data into servers, or generates load. A NODE is a URL or HOST:PORT (default QUORATE_SERVER, then
localhost:3000).

Without --duration and --count it reads lines `key value` from the standard input and writes each. The key ends at the
first space (or --separator); everything behind it is the value, including quotation marks and further separators. Lines
with the same key take effect in their order. Lines end with LF or CRLF; empty lines are skipped. Text is UTF-8, or
UTF-16 with a byte-order mark.

JSON Lines, as written by quorate export, and CSV whose header names a key and a value column are detected too.

" summary "

Progress (rate and p99 latency of the last moment) goes to the standard error, the summary to the standard output.

A node that does not answer gets no load until it does; its operations are retried on other nodes. A write with an
unknown outcome is also sent again. Repeating a PUT has no further effect, unless other clients write the same keys:
then it can undo their change. Each operation counts once.

With --rate, latency counts from the time at which an operation was due, so stalls of the servers show in full.
Operations that are 10 s late are dropped and counted. Without --rate, each connection sends its next operation when the
last one was answered.

Exit status: 0 success, 1 errors or invalid lines, 2 wrong usage, 130 after Ctrl-C (which prints the summary so far)."))

;; ------------------------------------------------------------------------------------------------------------- nodes

(defn node
  "A node from its URL or `HOST:PORT`: a `connection/endpoint` with a `:name`; nil if the text is invalid."
  [text]
  (when-let [{:keys [url tls? host port prefix] :as endpoint} (when (re-find #"://|:\d+(/|$)" text)
                                                                (connection/endpoint text))]
    (assoc endpoint :name (if tls? url (str (address/host-port host port) prefix)))))

(defn- nodes
  "`[nodes nil]`, or `[nil sentence]`."
  [texts {:keys [server token-file ca]}]
  (try
    (let [texts (remove str/blank? (mapcat #(str/split % #",") texts))
          texts (concat texts (when (or server (empty? texts)) (servers/urls server)))]
      (if-let [bad (first (remove node texts))]
        [nil (str "\"" bad "\" is not a node; write it like http://localhost:3000 or localhost:3000.")]
        (let [found       (distinct (map node texts))
              credentials (servers/credentials (map :url found) token-file ca)]
          [(mapv #(assoc % :credentials credentials) found) nil])))
    (catch clojure.lang.ExceptionInfo e
      [nil (ex-message e)])))

;; ------------------------------------------------------------------------------------------------------------- parse

(defn- sentence
  "The message of tools.cli as one sentence."
  [message]
  (str (str/replace message #"^Failed to validate \"(.*?)\": " "$1: ") "."))

(defn- given
  "The options in the arguments, without defaults."
  [arguments]
  (:options (cli/parse-opts arguments specification :no-defaults true)))

(defn- contradiction
  "An error message for options that cannot be combined; nil if there are none."
  [given generated?]
  (cond (and (not generated?) (some given shapes-generated-load))
        (str "--" (name (first (filter given shapes-generated-load)))
             " applies to generated load only; add --duration or --count.")
        (and (#{"lines" "jsonl"} (:format given)) (some given [:key-column :value-column]))
        "--key-column and --value-column apply to CSV only."
        (and generated? (some given shapes-lines))
        (str "--" (name (first (filter given shapes-lines)))
             " applies to lines only, which --duration and --count do not read.")))

(defn parse
  "Parses the arguments. Returns `{:help text}`, `{:error sentence}`, or the options with

    :nodes       [{:name :host :port} ...]
    :generate?   true to generate load, false to read lines
    :read-share  share of reads, 0 to 1"
  [arguments]
  (let [{:keys [options errors summary] texts :arguments} (cli/parse-opts arguments specification)
        [nodes bad-node] (nodes texts options)
        generate?        (boolean (or (:duration options) (:count options)))]
    (if (:help options)
      {:help (help summary)}
      (if-let [error (or (some-> (first errors) sentence) bad-node (contradiction (given arguments) generate?))]
        {:error error}
        (-> options
            (dissoc :mix)
            (cond-> (:timeout options) (assoc :timeout-ms (* 1000 (long (:timeout options)))))
            (assoc :nodes nodes, :generate? generate?, :read-share (:mix options)))))))
