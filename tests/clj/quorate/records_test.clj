(ns quorate.records-test
  "Decoding the records of a poll, byte by byte."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.records :as records]
            [quorate.impl.codec.wire :as wire])
  (:import (java.nio ByteBuffer)
           (quorate.impl Records Span)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)

(defn- direct
  "A direct buffer with `chunks` followed by garbage, and the size of the chunks."
  [& chunks]
  (let [n   (reduce + (map #(alength ^bytes %) chunks))
        buf (ByteBuffer/allocateDirect (+ 64 n))]
    (doseq [chunk chunks] (.put buf ^bytes chunk))
    (.put buf (byte-array 64 (unchecked-byte 0x55)))
    [buf n]))

(defn- record ^bytes [type & fields]
  (let [body (wire/sink)]
    (wire/u8! body type)
    (doseq [f fields] (f body))
    (wire/built (wire/blob! (wire/sink) (wire/built body)))))

(defn- u64 [n] #(wire/u64! % n))
(defn- u8 [n] #(wire/u8! % n))
(defn- text [s] #(wire/raw! % (wire/utf-8 s)))

(defn- body-of [^Entry e]
  (let [^Span body (.-body e)]
    (vec (java.util.Arrays/copyOfRange ^bytes (.bytes body) (.from body) (.to body)))))

(deftest a-full-heap-turns-a-change-into-a-gap-and-delays-a-notice
  (let [seen       (atom [])
        attempts   (atom 0)
        sink       (reify records/Events
                     (completion! [_ ticket status _] (swap! seen conj [ticket status]))
                     (watch! [_ watch event] (swap! seen conj [watch (vec event)]))
                     (notice! [_ notice]
                       (when (= 1 (swap! attempts inc))
                         (throw (OutOfMemoryError.)))
                       (swap! seen conj (vec notice))))
        take-bytes wire/take-bytes
        [buf n]    (direct (record 1 (u64 1) (u8 0) (text "too large"))
                           (record 4 (u64 7) (u8 1) (u64 12) (text "too large"))
                           (record 9 (u8 5))
                           (record 1 (u64 2) (u8 0) (text "fits")))]
    (with-redefs [wire/take-bytes (fn [in ^long n] (if (< 4 n) (throw (OutOfMemoryError.)) (take-bytes in n)))]
      (is (thrown? OutOfMemoryError (records/dispatch-events! buf n sink))))
    (is (= [[1 abi/code-timeout] [7 [3 13 0 0 0 0 0 0 0]] [5] [2 0]] @seen))))

(deftest events-are-taken-apart-in-order
  (let [seen (atom [])
        sink (reify records/Events
               (completion! [_ ticket status payload] (swap! seen conj [:completion ticket status (String. ^bytes payload "UTF-8")]))
               (leader! [_ edn] (swap! seen conj [:leader edn]))
               (log! [_ level target message] (swap! seen conj [:log level target message]))
               (watch! [_ watch event] (swap! seen conj [:watch watch (vec event)]))
               (notice! [_ notice] (swap! seen conj [:notice (vec notice)])))
        [buf n] (direct (record 1 (u64 7) (u8 0) (text "result"))
                        (record 2 (text "{:event :become-leader}"))
                        (record 9 (u8 1))
                        (record 99 (text "a type that a later version knows"))
                        (record 1 (u64 -1) (u8 5) (text ""))
                        (record 3 (u8 2) #(wire/u16! % 3) (text "nodwörld"))
                        (record 4 (u64 3) (u8 4) (u64 12)))]
    (is (false? (records/dispatch-events! buf n sink)))
    (is (= [[:completion 7 0 "result"]
            [:leader "{:event :become-leader}"]
            [:notice [1]]
            [:completion -1 5 ""]
            [:log 2 "nod" "wörld"]
            [:watch 3 [4 12 0 0 0 0 0 0 0]]]
           @seen))
    (let [[buf n] (direct (record 2 (text "{}")) (record 5))]
      (is (true? (records/dispatch-events! buf n sink))))))

(deftest entries-snapshots-and-installs-are-taken-apart
  (let [seen (atom [])
        sink (reify records/Applies
               (entry! [_ e]
                 (let [^Entry e e]
                   (swap! seen conj [(.-index e) (.-term e) (.-time_ms e) (.-seed e) (.-local? e) (.-node e) (.-incarnation e)
                                     (.-sequence e) (body-of e)])))
               (snapshot! [_ ticket index path] (swap! seen conj [:snapshot ticket index path]))
               (install! [_ ticket index path] (swap! seen conj [:install ticket index path]))
               (digest! [_ index] (swap! seen conj [:digest index])))
        [buf n] (direct (record 1 (u64 1) (u64 2) (u64 3) (u64 -4) (u8 1) (u64 5) (u64 6) (u64 7) (u8 42))
                        (record 1 (u64 2) (u64 2) (u64 3) (u64 4) (u8 0) (u64 5) (u64 6) (u64 8))
                        (record 2 (u64 9) (u64 2) (text "/tmp/é"))
                        (record 3 (u64 10) (u64 1) (text "in"))
                        (record 5 (u64 11)))]
    (is (false? (records/dispatch-applies! (Records.) buf n sink)))
    (is (= [[1 2 3 -4 true 5 6 7 [42]] [2 2 3 4 false 5 6 8 []] [:snapshot 9 2 "/tmp/é"] [:install 10 1 "in"]
            [:digest 11]] @seen))
    (let [[buf n] (direct (record 4))]
      (is (true? (records/dispatch-applies! (Records.) buf n sink))))))

(deftest records-of-any-size-come-whole-wherever-a-piece-ends
  (let [random (java.util.Random. 1)
        in     (Records.)]
    (doseq [[n largest] [[0 1] [20000 3] [300 200] [30 9000] [3 70000] [1 1]]
            :let [texts
                  (vec (for [i (range n)] (.repeat (str (char (+ 97 (rem i 26)))) (.nextInt random (int largest)))))
                  [buf size] (apply direct (map #(record 1 (text %)) texts))]]
      (.take in buf size)
      (is (true? (= texts (into [] (take-while some?) (repeatedly #(when (.next in) (.text in 0))))))
          (str n " records of less than " largest " bytes")))))
