(ns quorate.ring.memory-store
  "A store in memory, for tests of the handler."
  (:require [quorate.impl.futures :refer [done]]
            [quorate.ring.store :as store])
  (:import (java.util Arrays)))

(defn- text [^bytes k] (String. k "UTF-8"))

(defn- holds? [entries [kind k revision]]
  (let [entry (entries (text k))]
    (case kind
      :exists        (some? entry)
      :absent        (nil? entry)
      :mod-revision (= revision (:revision entry)))))

(defn- written [entries revision [kind k ^bytes v life]]
  (case kind
    :put    (assoc entries (text k) {:value (Arrays/copyOf v (alength v)), :revision revision, :life life})
    :delete (dissoc entries (text k))))

(defn- faulty [{:keys [fault]} what detail]
  (when-let [fault @fault] (fault what detail)))

(defn- transact [{:keys [state]} {:keys [then else] guards :if}]
  (let [failed  (fn [entries] (first (remove #(holds? entries %) guards)))
        [{:keys [entries]} {:keys [revision]}]
        (swap-vals! state (fn [{:keys [entries] :as before}]
                            (let [revision (inc (:revision before))]
                              (assoc before
                                     :revision revision
                                     :entries  (reduce #(written %1 revision %2) entries
                                                       (if (failed entries) else then))))))
        [_ k]   (failed entries)]
    {:succeeded? (nil? k), :revision revision, :current (some-> k text entries (select-keys [:revision]))}))

(defn- remove-member [{:keys [state]} server]
  (swap! state update :members (partial filterv #(not= server (:name %)))))

(defn in-place-of-nodes
  "A fixture in which `quorate.ring.store` works on [[memory-store]]s."
  [f]
  (with-redefs [store/fetch         #(or (faulty %1 :fetch %3) (done (get-in @(:state %1) [:entries (text %2)])))
                store/transact      #(or (faulty %1 :transact nil) (done (transact %1 %2)))
                store/confirm       (fn [store _] (or (faulty store :confirm nil) (done nil)))
                store/remove-member #(or (faulty %1 :remove %2) (done (remove-member %1 %2)))
                store/transfer-lead (constantly (done true))
                store/status        (fn [{:keys [state fault]}]
                                      (merge {:leader "localhost:3000", :problem (when @fault "Nobody answers.")}
                                             (dissoc @state :revision :entries)))
                store/metrics       (constantly "quorate_test 1\n")]
    (f)))

(defn memory-store
  "An empty store. `:fault` is an atom with nil, or with a function that may return a future instead of the usual one."
  []
  {:state (atom {:revision 0, :entries {}
                 :members [{:name "a", :voter true} {:name "b", :voter true} {:name "c", :voter true}
                           {:name "d", :voter false}]})
   :fault (atom nil)})
