(ns quorate.impl.per-node
  "State that a feature keeps for each node. The feature declares it with [[defstate]], and it is created on first use,
  so the code that starts a node needs to know nothing of it.")

(set! *warn-on-reflection* true)

(defn states
  "The `:states` of a new runtime."
  []
  (volatile! {}))

(defn state
  "The state `k` of the runtime `rt`. The first call creates it with `(create rt)`, which must not block or be nil."
  [rt k create]
  (let [states (:states rt)]
    (or (get @states k)
        (locking states
          (or (get @states k)
              (let [created (create rt)]
                (vswap! states assoc k created)
                created))))))

(defmacro defstate
  "Like `defn` with a docstring and one parameter, a runtime, but evaluates `body` only once for each node. The state
  survives a reload of the namespace."
  [state-name doc parameters & body]
  `(let [create# (fn [~@parameters] ~@body)]
     (defn ~state-name ~doc ~(with-meta '[rt] (meta parameters))
       (state ~'rt ~(keyword (str *ns*) (name state-name)) create#))))
