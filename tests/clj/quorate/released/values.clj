(ns quorate.released.values
  "State machines that hold each kind of value that 0.5.0 can store. Released data names the record and the tag of this
  namespace, and was computed by its reducer: never change them."
  (:import (clojure.lang PersistentQueue)
           (java.net URI)
           (java.time Duration Instant LocalDate ZonedDateTime)
           (java.util ArrayList Currency Date HashMap HashSet)))

(set! *warn-on-reflection* true)

(defrecord Order [id price])

(def types
  {:writers {Currency (fn [currency] ['released/currency (str currency)])}
   :readers {'released/currency #(Currency/getInstance ^String %)}})

(def samples
  {:integers [(byte 1) (short 2) (int 3) Long/MIN_VALUE 5N (biginteger 6) 9223372036854775808N]
   :floats   [(float 0.1) 0.1 -0.0 1.0E-320 1.0E22 ##Inf ##-Inf]
   :decimals [1.50M 0M -0.001M 1E+3M 1.0E-9M 123456789012345678901234567890.123456789M 2/3]
   :text     ["" "Grüße \"\\\n\t\u0000 \uD83D\uDE00" \a \newline \u00e9 (char 0xd83d) :a/b 'a.b/c nil true false]
   :times    [(Date. 1234567890123) (Date. -99999999999999) (Instant/ofEpochSecond 1 2) LocalDate/EPOCH
              (Duration/ofMillis -500) (ZonedDateTime/parse "2027-03-28T03:00+02:00[Europe/Berlin]")]
   :others   [#uuid "7d444840-9dc0-41d1-b245-5ffdce74fad2" (URI. "urn:a:b") (byte-array [0 -1])
              (Currency/getInstance "EUR") (tagged-literal 'released/unknown [1])]
   :clojure  [() '(1 (2)) (map inc [1 2]) #{1 #{2}} (sorted-map 2 :b, 1 :a) (sorted-set "b" "a")
              (conj PersistentQueue/EMPTY 1 2) (zipmap (range 20) (range 20))]
   :java     [(ArrayList. [1 2]) (HashMap. {1 2}) (HashSet. [1 2])]
   :records  [(->Order 1 9.90M) (assoc (->Order 2 nil) :extra (->Order 3 (float 2.5)))]
   :keys     {1.50M 1, 0.25 2, [1 :a] 3, (->Order 1 2M) 4, (Instant/ofEpochSecond 3) 5, nil 6}})

(defn reducer
  "`[:put k x]` stores a value as it was decoded. `[:compute k]` stores values that never were in an entry, and the
  keys of the context."
  [state [op k x] ctx]
  [(assoc state k (case op
                    :put     x
                    :compute {:float (float 0.1), :int (int 7), :list (ArrayList. [1 2]), :context (set (keys ctx))}))
   k])

(def machine (assoc types :reducer reducer, :initial-state {}))

(defn versioned
  "A ledger of the machine `version`, whose state has types that only a typed snapshot keeps."
  [version]
  {:machine-version version
   :initial-state   {:accounts (sorted-map), :rate (float 0.1), :limit (int 7), :migrations []}
   :reducer         (fn [state [account amount] _] [(update-in state [:accounts account] (fnil + 0M) amount) :ok])
   :migrate         (fn [state to] (update state :migrations conj to))})

(defn state-machine
  "A `:state-machine` over the atom `state`, whose snapshots Quorate writes."
  [state]
  (assoc types
         :state-machine    (fn [[_ k x] _] (swap! state assoc k x) k)
         :snapshot-reify   (fn [] @state)
         :snapshot-write   (fn [_file _value])
         :snapshot-install (fn [value _index] (reset! state value))
         :snapshot-xfer    (fn [_value _server])))

(defn described
  "`x` as plain EDN that also has what `=` ignores: the types, the scale of decimals and the order of sorted keys."
  [x]
  (let [entries #(map (partial mapv described) %)]
    (cond
      (nil? x)                      nil
      (record? x)                   [(.getName (class x)) (set (entries x))]
      (and (sorted? x) (map? x))    [:sorted-map (vec (entries x))]
      (sorted? x)                   [:sorted-set (mapv described x)]
      (map? x)                      [:map (set (entries x))]
      (set? x)                      [:set (set (map described x))]
      (vector? x)                   [:vector (mapv described x)]
      (instance? PersistentQueue x) [:queue (mapv described x)]
      (seq? x)                      [:seq (mapv described x)]
      (bytes? x)                    [:bytes (vec x)]
      (char? x)                     [:char (long x)]
      (tagged-literal? x)           [(:tag x) (described (:form x))]
      (instance? Date x)            [:date (inst-ms x)]
      :else                         [(.getName (class x)) (str x)])))
