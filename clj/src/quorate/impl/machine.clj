(ns quorate.impl.machine
  "The two kinds of state machines of a node.

  A *reducer* `(fn [state entry ctx] [state' result])` is pure: the node keeps its state, an immutable value, and can
  write it to a snapshot while it applies the next entries (`quorate.impl.machine.capture` handles states that are
  mutable nevertheless). fluree's kind, `(fn [entry raft-state] result)`, keeps its own state; its snapshots are made by
  the user's functions, see `quorate.impl.machine.user-snapshots`.

  Errors do not stop the node: an exception, or a reducer's result that is not a pair, becomes the result of its entry,
  the same on every replica, and a reducer's state stays unchanged. Each node reports the error, also for entries from
  other nodes.

  The exception is an entry that fails on this node only: the class of a record or the reader of a tag is missing, or
  the JVM itself has failed. This node's state would then differ from the others', so the entry gets no result.

  A machine also holds the effective machine version, which starts at 0 and changes only when it is told to."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.records]
            [quorate.impl.failures :as failures]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IPersistentVector)
           (java.util.concurrent.atomic AtomicLong AtomicReference)
           (quorate.impl LazyMap StateView UnknownRecord$ClassMissing)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defprotocol-once Machine
  "Called from the apply thread only, except [[current]], [[version]], [[pending-index]] and [[digest-failed!]]."
  (step! [_ entry]
    "Applies `entry`; returns its result, or [[result-unknown]]. Only throws ex-info `:raft/class-missing` or a
    [[jvm-error?]], if this node cannot apply the entry like the others; then no later entry may be applied.")
  (begin-snapshot! [_ path finish!]
    "Starts to write the current state to `path`, on another thread. Calls `finish!` once, with nil or with the
    exception. Never throws.")
  (replace! [_ path index]
    "Replaces the state by that of `index` in the file `path`. Throws on failure; then it is called again.")
  (current [_] "The state after the last applied entry; throws ex-info if the node does not keep it.")
  (digest-failed! [_ t] "Reports that hashing the state threw `t`, which may have damaged a lazy sequence in it.")
  (pending-index [_] "The index of the snapshot that the user's functions are writing, or nil.")
  (version [_] "The effective machine version.")
  (set-version! [_ to] "Makes `to` the effective version, for a state that has that version already.")
  (migrate! [_ to] "Migrates the state to the version `to`, step by step. If that throws, nothing has changed.")
  (try-migration! [_ to digest finish!]
    "Migrates a copy of the state on another thread, checks that a snapshot can hold the result, and discards it. Unless
    `(digest result)` is nil, a second migration must have the same digest. Calls `finish!` once, with nil or with the
    exception. Never throws."))

(def result-unknown
  "The result of an entry that is part of a snapshot that this node installed."
  ::result-unknown)

(def within-a-snapshot
  "The entry took effect, but its result is unknown, because this node caught up from a snapshot.")

(defn failure?
  "Whether the `result` of an entry is an exception."
  [result]
  (instance? Throwable result))

(defn id-text
  "The id of a submission as a string, `node.incarnation.sequence` (the node in hexadecimal), as in the engine's log."
  ^String [node incarnation sequence]
  (str (Long/toHexString (long node)) "." incarnation "." sequence))

(defn from-client?
  "True if a client submitted `e`. Their incarnations start at 2^62."
  [^Entry e]
  (not (zero? (unsigned-bit-shift-right (.-incarnation e) 62))))

(defn- value-of
  "Decodes `e`. A client may have classes that every member lacks, and must not be able to stop them all that way."
  [types ^Entry e]
  (codec/decode-span (if (from-client? e) (update types :tags reader/without-classes) types) (.-body e)))

(defn- own-seed
  "The seed of an entry, derived from the leader's seed for the whole batch (by the finaliser of splitmix64)."
  ^long [^long seed ^long index]
  (let [z (+ seed (unchecked-multiply index -7046029254386353131))
        z (unchecked-multiply (bit-xor z (unsigned-bit-shift-right z 30)) -4658895280553007687)
        z (unchecked-multiply (bit-xor z (unsigned-bit-shift-right z 27)) -7723592293110705685)]
    (bit-xor z (unsigned-bit-shift-right z 31))))

(defn- id-of [^Entry e]
  (id-text (.-node e) (.-incarnation e) (.-sequence e)))

(defn- context-of [^Entry e]
  {:index   (.-index e)
   :term    (.-term e)
   :time-ms (.-time_ms e)
   :seed    (own-seed (.-seed e) (.-index e))
   :id      (id-of e)})

(defn- context
  "The reducer's `ctx` for an entry, built when the reducer first uses it."
  [e ^long version]
  (LazyMap. (if (zero? version) context-of #(assoc (context-of %) :machine-version version)) e))

(defn said
  "The message of `t`, or its class if it has none."
  ^String [^Throwable t]
  (failures/said t))

;; ---------------------------------------------------------------------------------------------------- failures

(def ^:private ^:const causes-max "How many causes of an exception are searched; they may form a cycle." 100)

(defn- stop-when-class-missing!
  "Throws ex-info if the entry `e` failed with `t` because the class of a record is missing."
  [^Entry e ^Throwable t]
  (when-let [missing (->> (iterate ex-cause t)
                          (take-while some?)
                          (take causes-max)
                          (some #(when (instance? UnknownRecord$ClassMissing %) %)))]
    (throw (errors/error :raft/class-missing
                         (str "Applying entries stopped at entry " (.-index e) ": " (ex-message missing) ".")
                         {:index (.-index e)}
                         t))))

(defn- stop-when-reader-missing!
  "Throws ex-info if the failed entry `e` has a tag that most voters can read, but this node cannot."
  [{:keys [missing-reader]} ^Entry e t]
  (when-let [tag (and missing-reader (not (gate/refusal? t)) (missing-reader (.-body e) (not (from-client? e))))]
    (throw (errors/error :raft/class-missing
                         (str "Applying entries stopped at entry " (.-index e) ": this node has no reader for the tag #"
                              tag ", which most servers have; restart it with :readers {" tag " function}.")
                         {:index (.-index e), :tag tag}
                         t))))

(defn- of-this-process?
  "True if `t` says something about this JVM, and not about the entry. A stack overflow is taken for endless recursion,
  since entries run on a very large stack, and no heap has room for an array beyond the limit."
  [t]
  (or (instance? LinkageError t)
      (and (instance? VirtualMachineError t)
           (not (instance? StackOverflowError t))
           (not= "Requested array size exceeds VM limit" (ex-message t)))))

(defn- stop-when-jvm-failed!
  "Throws ex-info if the entry `e` failed with an error of the JVM. Before the index `strict-from`, an AtomicLong,
  entries were logged when that was their result."
  [{:keys [^AtomicLong strict-from]} ^Entry e t]
  (when (and strict-from (>= (.-index e) (.get strict-from)))
    (when-let [error (->> (iterate ex-cause t) (take-while some?) (take causes-max) (filter of-this-process?) first)]
      (throw (errors/error :raft/unavailable
                           (str "Its JVM threw " (.getName (class error)) " at entry " (.-index e)
                                "; see the server's log.")
                           {:index (.-index e), ::jvm-error? true}
                           t)))))

(defn jvm-error?
  "True if [[step!]] threw `t` because of an error of the JVM. The state may be damaged then."
  [t]
  (true? (::jvm-error? (ex-data t))))

(defn- failed!
  "Reports that the entry `e` failed with `t` to `report!`, `(fn [throwable data])`."
  [report! ^Entry e t]
  (report! t {:index (.-index e), :id (id-of e)}))

;; ----------------------------------------------------------------------------------------------------- reducer

(defn- machine-failure [index reason cause]
  (errors/error :raft/state-machine (str "State machine error: " reason) {:index index} cause))

(defn- rubbish [x]
  (str "the reducer must return a vector [state result], but returned "
       (cond (nil? x)    "nil"
             (vector? x) (str "a vector of " (count x))
             :else       (.getName (class x)))
       "."))

(defn- reduced-by
  "`[state' result]`; on failure the old state and the exception."
  [types report! reducer ^StateView view ^Entry e]
  (try
    (let [pair (reducer (.-state view) (value-of types e) (context e (.-version view)))]
      (if (and (instance? IPersistentVector pair) (== 2 (.length ^IPersistentVector pair)))
        pair
        (let [failure (machine-failure (.-index e) (rubbish pair) nil)]
          (failed! report! e failure)
          [(.-state view) failure])))
    (catch Throwable t
      (stop-when-class-missing! e t)
      (stop-when-jvm-failed! types e t)
      (stop-when-reader-missing! types e t)
      (failed! report! e t)
      [(.-state view) (machine-failure (.-index e) (said t) t)])))

(defn apart!
  "Runs `f`, which never throws, on a new daemon thread for a snapshot of the node `node-name`."
  [node-name f]
  (.start (runner/daemon (str "quorate-snapshot-" node-name) f)))

(defn failure-of
  "Calls `f`; returns the exception that it throws, or nil."
  [f]
  (try (f) nil
       (catch Throwable t t)))

(def ^:private ^:const steps-max "The most calls of `:migrate` in one upgrade. Applying waits for them." 10000)

(defn- migrated-once [migrate state to]
  (let [result (migrate state to)]
    (when (and (nil? result) (some? state))
      (throw (errors/error :raft/invalid
                           (str ":migrate returned nil for version " to ", which would erase the state. Return the"
                                " state unchanged for a version that needs no conversion."))))
    result))

(defn- migrated [migrate state ^long from ^long to]
  (when (and migrate (< steps-max (- to from)))
    (throw (errors/error :raft/invalid
                         (str ":migrate is called for each version from " (inc from) " to " to ", but the limit is "
                              steps-max " calls. Number the versions 1, 2, 3 and so on."))))
  (if migrate
    (loop [state state, version from]
      (if (< version to) (recur (migrated-once migrate state (inc version)) (inc version)) state))
    state))

(defn- private-copy
  "A copy of `state` that shares nothing mutable with it."
  [overflowed types state]
  (let [decoded (volatile! nil)
        encode! (fn [value]
                  (vreset! decoded (codec/through-snapshot types value Long/MAX_VALUE))
                  (fn []))
        {:keys [value live?]} (capture/capture! overflowed types (constantly state) encode!)]
    (if live? @decoded value)))

(def ^:private ^:const tick-ms "The pause between two dry runs, so that a migration that reads the clock differs." 20)

(defn- dry-run!
  "Throws unless `(migrate (copy))` returns a state that a snapshot can hold, with the same `digest` each time."
  [types migrate digest copy]
  (let [checked (fn [state] (some-> (files/refusal types state) throw) state)]
    (when-some [expected (digest (checked (migrate (copy))))]
      (Thread/sleep (long tick-ms))
      ;; If the same result has two digests, a writer is to blame.
      (when (let [again (migrate (copy)), found (digest again)] (and (not= expected found) (= found (digest again))))
        (throw (errors/error :raft/invalid
                             (str "The migration returned different results for the same state, so the servers would"
                                  " diverge. It must not use a clock, random numbers or anything outside the"
                                  " state.")))))))

(defn- view-in ^StateView [^AtomicReference latest]
  (.get latest))

(deftype-once ReducerMachine
  [node-name types report! reducer migrate ^AtomicReference latest overflowed]
  Machine
  (step! [_ entry]
    (let [^StateView old          (.leave ^StateView (.get latest))
          ^IPersistentVector pair (reduced-by types report! reducer old entry)]
      ;; Without the fence of a volatile write. Who learns of the entry does so by a later write of this thread.
      (.setRelease latest (StateView. (.nth pair 0) (.-index ^Entry entry) (.-version old) false))
      (.nth pair 1)))
  (begin-snapshot! [this path finish!]
    (let [captured (volatile! nil)
          encode!  #(codec/begin-file! types % path)]
      (if-let [t (failure-of (fn [] (vreset! captured (capture/capture! overflowed types #(current this) encode!))))]
        (finish! t)
        (apart! node-name (fn [] (finish! (failure-of (:finish! @captured))))))))
  (replace! [this path index]
    (.set latest (StateView. (files/read-state types path) (long index) (long (version this)) true))
    (reset! overflowed nil))
  (digest-failed! [_ t] (capture/note-failure! overflowed t))
  (current [_] (.-state (view-in latest)))
  (pending-index [_] nil)
  (version [_] (.-version (view-in latest)))
  (set-version! [_ to]
    (let [old (.leave (view-in latest))]
      (.set latest (StateView. (.-state old) (.-index old) (long to) false))))
  (migrate! [_ to]
    (let [old (.leave (view-in latest))]
      (.set latest (StateView. (migrated migrate (.-state old) (.-version old) to) (.-index old) (long to) false))))
  (try-migration! [this to digest finish!]
    (let [from (version this)
          copy (volatile! nil)
          ;; A migration may change its argument in place, so each run gets its own copy.
          try! (fn []
                 (dry-run! types #(migrated migrate % from to) digest #(private-copy overflowed types @copy)))]
      (if-not migrate
        (finish! nil)
        (if-let [t (failure-of #(vreset! copy (private-copy overflowed types (current this))))]
          (finish! t)
          (apart! node-name #(finish! (failure-of try!))))))))

(defn view
  "The state of the reducer's `machine`, with its index and version. For any thread."
  ^StateView [^ReducerMachine machine]
  (view-in (.-latest machine)))

(defn reset-reducer!
  "Makes `state` that of the reducer's `machine`. Call it on the apply thread."
  [^ReducerMachine machine state]
  (let [old (view machine)]
    (.set ^AtomicReference (.-latest machine) (StateView. state (.-index old) (.-version old) false))))

(defn understudy
  "A machine with the code of the reducer's `machine`, but without a state. It reports no failures."
  [^ReducerMachine machine]
  (ReducerMachine. (.-node_name machine) (.-types machine) (fn [_ _]) (.-reducer machine) (.-migrate machine)
                   (AtomicReference. (StateView. nil 0 0 false)) (atom nil)))

(defn reducer-machine
  "A machine of the node `node-name` that starts with `initial-state` and applies the pure `reducer`,
  `(fn [state entry ctx] [state' result])`. `types` are those of its entries and its state, [[codec/machine-types]];
  `(report! throwable {:index n :id s})` is called for each entry that fails, and must neither throw nor block.
  `migrate` is `(fn [state to] state')`, or nil."
  ([node-name reducer initial-state]
   (reducer-machine node-name reducer initial-state (codec/machine-types nil) (fn [_ _])))
  ([node-name reducer initial-state types report!]
   (reducer-machine node-name reducer initial-state types report! nil))
  ([node-name reducer initial-state types report! migrate]
   (ReducerMachine. node-name types report! reducer migrate (AtomicReference. (StateView. initial-state 0 0 false))
                    (atom nil))))

;; ------------------------------------------------------------------------------------------ fluree's state machine

(defn- no-snapshots []
  (errors/error :raft/no-snapshots
                (str "This :state-machine has no snapshot functions, so this node cannot write or install its "
                     "snapshots. Add them, or use a :reducer.")))

(defn- with-version [raft-state ^long version]
  (if (zero? version)
    raft-state
    (LazyMap. #(assoc % :machine-version version) raft-state)))

(deftype-once FunctionMachine [types report! f raft-state-at ^AtomicLong effective]
  Machine
  (step! [_ entry]
    (try
      (f (value-of types entry) (with-version (raft-state-at entry) (.get effective)))
      (catch Throwable t
        (stop-when-class-missing! entry t)
        (stop-when-jvm-failed! types entry t)
        (stop-when-reader-missing! types entry t)
        (failed! report! entry t)
        {:error (str "State machine error: " (said t))})))
  (begin-snapshot! [_ _ finish!] (finish! (no-snapshots)))
  (replace! [_ _ _] (throw (no-snapshots)))
  (digest-failed! [_ _] nil)
  (current [_]
    (throw (errors/error :raft/invalid
                         (str "This node has a :state-machine, which keeps its own state; only the state of a :reducer "
                              "can be read."))))
  (pending-index [_] nil)
  (version [_] (.get effective))
  (set-version! [_ to] (.set effective (long to)))
  (migrate! [_ to] (.set effective (long to)))
  (try-migration! [_ _ _ finish!] (finish! nil)))

(defn function-machine
  "fluree's kind of machine: `f` is `(fn [entry raft-state] result)`; `raft-state-at` makes the raft state for an entry.
  `types` and `report!` as for [[reducer-machine]]."
  ([f raft-state-at] (function-machine f raft-state-at (codec/machine-types nil) (fn [_ _])))
  ([f raft-state-at types report!]
   (FunctionMachine. types report! f raft-state-at (AtomicLong.))))
