(ns quorate.ring.flags-test
  "The flags and the file of `quorate serve`: nothing in them is dropped or misread in silence."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [clojure.test.check :as check]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.clusters :as clusters]
            [quorate.ring.config :as config]
            [quorate.ring.config.environment :as environment]
            [quorate.ring.config.flags :as flags]
            [quorate.ring.options :as options])
  (:import (clojure.lang ExceptionInfo ILookup)
           (java.io File)))

(set! *warn-on-reflection* true)

(defn- from-file [content & {:keys [encoding arguments] :or {encoding "UTF-8"}}]
  (let [file (File/createTempFile "quorate" ".edn")]
    (try (spit file content :encoding encoding)
         (flags/variables (concat arguments ["--config" (str file)]))
         (finally (.delete file)))))

(deftest flags-have-the-usual-forms
  (are [arguments variables] (= variables (flags/variables arguments))
    nil                                    {}
    ["--port=3000" "--cluster=b=http://b"] {"PORT" "3000", "CLUSTER" "b=http://b"}
    ["--join" "--data-dir" "d" "--https"]  {"JOIN" "true", "DATA_DIR" "d", "HTTPS" "true"}
    ["--timeout-ms" "2000"]                {"ELECTION_TIMEOUT_MS" "2000"}
    ["--read-replica" "--client-port=23"]  {"READ_REPLICA" "true", "CLIENT_PORT" "23"}
    ["--insecure" "false" "--cluster" ""]  {"INSECURE" "false", "CLUSTER" ""}))

(deftest doubtful-flags-are-refused
  (are [arguments sentence] (thrown-with-msg? ExceptionInfo sentence (flags/variables arguments))
    ["--data-dir" "--join"]           #"--data-dir needs a value"
    ["--data-dir" ""]                 #"--data-dir needs a value"
    ["--join="]                       #"--join needs a value"
    ["--cluster" "a" "--cluster" "b"] #"twice.*commas"
    ["--cluster" "a," "b"]            #"Unexpected argument \"b\""
    ["--token=secret"]                #"Unknown option: \"--token\"; .*--admin-token"
    ["--config" "missing.edn"]        #"cannot be read"))

(deftest a-file-means-what-it-says
  (are [content variables] (= variables (from-file content))
    "\uFEFF{:port 1} ; a comment"       {"PORT" "1"}
    "{:allowed-hosts #{\"kv\"}}"        {"ALLOWED_HOSTS" "kv"}
    "{:data-dir nil, :join false}"      {"JOIN" "false"}
    "{:name :a, :cluster [\"b\" \"c\"]}" {"NAME" "a", "CLUSTER" "b,c"})
  (is (= {"PORT" "2"} (from-file "{:port 1}" :arguments ["--port" "2"]))))

(deftest split-keys-in-a-file-are-taken-literally
  (let [split-keys ["--a,b" " c+*/" "%2F" "\u00fc"]]
    (is (= {:replicas 3, :raw-split-at split-keys, :replace-after-ms 5000}
           (:layout (config/from-env (from-file (pr-str {:split-at split-keys, :replace-after-ms 5000}))))))))

(deftest doubtful-files-are-refused
  (are [content sentence] (thrown-with-msg? ExceptionInfo sentence (from-file content))
    ""                     #"must be a map"
    "{:port 1} :join true" #"has content after its map"
    "{\n:host 10.0.0.1 }"  #"line 2"
    "{:mine/port 1}"       #"unknown key :mine/port"
    "#:quorate{:port 1}"   #"write :port, without a namespace\.$"
    "{:join? true}"        #"write :join\.$"
    "{:DATA_DIR \"d\"}"    #"write :data-dir\.$"
    "{:port 1, :port 2}"   #"Duplicate key: :port"
    "{\"port\" 1}"         #"unknown key \"port\""
    "{:data-dir [1 2]}"    #"no usable value for :data-dir"
    "{\n:name 010}"        #"line 2, a number with a leading zero"
    "{:name 0x1F}"         #"would convert to a number"
    "{:name \u201Ca\u201D}" #"curly quotes"
    "{:name 'a'}"          #"single quotes"
    "{:name\u00A0\"a\"}"   #"non-breaking space"
    "# ours\n{}"           #"start comments with a semicolon"
    "{:data-dir \"c:\\temp\"}" #"control character in :data-dir"
    "{:timeout-ms 1, :election-timeout-ms 2}" #"only one of them"
    "{:cluster {:b 1}}"    #"a vector such as")
  (is (thrown-with-msg? ExceptionInfo #"not UTF-8" (from-file "{:name \"\u00fc\"}" :encoding "ISO-8859-1"))))

(deftest no-error-quotes-a-secret
  (doseq [content ["{:admin-token 3f9asecret}" "{:admin-token a/secret/}" "{:admin-token #secret}"
                   "{:admin-token \\secret}"
                   "{:admin-token #uuid \"secret\"}" "{:admin-token #uuid secret}" "{:join :admin-token \"secret\" 1}"
                   "{:admin-token a secret word}" "{\"secret\" 1, \"secret\" 2}" "{:admin-token \"$secret1234567890\"}"]
          :let    [message (try (config/from-env (from-file content)) (catch ExceptionInfo e (ex-message e)))]]
    (is (and (string? message) (not (str/includes? message "secret"))) (pr-str content message))))

;; The text ${QUORATE_ADMIN_TOKEN} became the admin token.
(deftest no-setting-takes-a-placeholder-for-its-value
  (doseq [variable config/variables
          text     ["${QUORATE_ADMIN_TOKEN}" "$QUORATE_ADMIN_TOKEN" "$(QUORATE_ADMIN_TOKEN)" "{{quorate_admin_token}}"]]
    (is (thrown-with-msg? ExceptionInfo #"variables are not expanded" (config/from-env {variable text})) variable))
  (doseq [path ["d/${NAME}" "d/$NAME/data"]]
    (is (thrown-with-msg? ExceptionInfo #"not expanded" (config/from-env {"DATA_DIR" path}))))
  (is (thrown-with-msg? ExceptionInfo #"not expanded"
                        (environment/configuration {"ADMIN_TOKEN" "${QUORATE_ADMIN_TOKEN}"} {})))
  (is (thrown-with-msg? ExceptionInfo #"not expanded" (options/for-handler {:admin-token "${quorate.admin-token}"})))
  (is (= "$2b$12$0123456789abcdef" (:admin-token (config/from-env {"ADMIN_TOKEN" "$2b$12$0123456789abcdef"}))))
  (clusters/with-directory
   #(let [existing (doto (File. (str %) "${NAME}") .mkdir)]
      (is (= (str existing) (:data-dir (config/from-env {"DATA_DIR" (str existing)})))))))

(deftest strings-and-comments-may-contain-anything
  (let [text   (gen/fmap str/join (gen/vector (gen/elements [" 010 " "\u201C" "'" "\"" "\\" ";" " # " "}" "\u00A0"])))
        result (check/quick-check
                100
                (prop/for-all [value (gen/fmap #(str "a" %) text), remark text
                               line-end (gen/elements ["\n" "\r\n" "\r"]), encoding (gen/elements ["UTF-8" "UTF-16"])]
                  (= {"NAME" value} (from-file (str ";" remark line-end (pr-str {:name value})) :encoding encoding)))
                :seed 1)]
    (is (:pass? result) (pr-str result))))

(deftest the-help-lists-exactly-the-variables-that-are-read
  (let [asked (atom #{})]
    (config/from-env (reify ILookup (valAt [_ variable] (swap! asked conj variable) nil)))
    (is (= @asked (set (keys (flags/variables (for [[_ flag] (re-seq #"(?m)^  (--\S+)" (flags/help))]
                                                (str flag "=1")))))))))
