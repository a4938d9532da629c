(ns quorate.impl.queues.active
  "A node's registry of queue and log state that is in use, such as waiting consumers. Entries are maps with `:close!`,
  which is called once the engine has closed. Owners remove their entries when idle, and check `node/closed?` after
  adding one. Before the engine closes, an optional `:drain!` is called repeatedly until it returns true. Any
  other result describes its progress: closing gives up if that stops changing.")

(defn lookup [rt id]
  (get @(:queues rt) id))

(defn intern!
  "The entry for `id`, which `(create)` supplies if there is none. `create` must have no side effects."
  [rt id create]
  (or (lookup rt id)
      (get (swap! (:queues rt) update id #(or % (create))) id)))

(defn update!
  "Replaces the entry for `id`, or nil, with `(f entry)` and returns that. Nil removes it."
  [rt id f]
  (get (swap! (:queues rt) #(if-let [entry (f (get % id))] (assoc % id entry) (dissoc % id))) id))

(defn remove! [rt id]
  (swap! (:queues rt) dissoc id)
  nil)
