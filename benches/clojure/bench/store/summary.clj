(ns bench.store.summary
  "The tables of `bench.store`. Rows without measurements are left out."
  (:require [bench.store.process :refer [baseline]]
            [bench.tables :as tables]))

(defn- figures [keys-at]
  [[(str "Load " (keys-at 2) ", s") "load" :seconds]
   ["Data directory after that, MiB" "load" :disk-mib]
   [(str "Puts per second at " (keys-at 1)) "growth" :early :rate]
   [(str "Puts per second at " (keys-at 10)) "growth" :late :rate]
   [(str "RSS at " (keys-at 1) ", MiB") "growth" :early :rss-mib]
   [(str "RSS at " (keys-at 10) ", MiB") "growth" :late :rss-mib]
   ["Keys before deleting 90%" "delete" :keys]
   ["State and snapshots before, MiB" "delete" :before-mib]
   ["State and snapshots after, MiB" "delete" :after-mib]
   ["Time to delete, s" "delete" :delete-s]
   ["Further time until the size settled, s" "delete" :settled-s]
   [(str "Restart after a crash with " (keys-at 6) ", s") "restart" :process-s]
   ["The same without JVM startup, s" "restart" :open-s]
   ["Local gets of a hot key per second" "get" :rate]])

(defn- ratios [keys-at system]
  (let [speedup (fn [& path] [(cons baseline path) (cons system path)])
        growth  (fn [k] [[system "growth" :late k] [system "growth" :early k]])
        span    (str " at " (keys-at 10) " ÷ at " (keys-at 1))]
    [["Load time, 0.3.0 ÷ this store" (speedup "load" :seconds)]
     [(str "Put rate" span) (growth :rate)]
     [(str "RSS" span) (growth :rss-mib)]
     [(str "Peak RSS" span) (growth :peak-mib)]
     ["Disk after deleting 90% ÷ before" [[system "delete" :after-mib] [system "delete" :before-mib]]]
     ["Restart time, 0.3.0 ÷ this store" (speedup "restart" :process-s)]
     ["The same without JVM startup" (speedup "restart" :open-s)]
     ["Local get rate ÷ 0.3.0" (reverse (speedup "get" :rate))]]))

(defn text [results unit]
  (let [keys-at #(str (tables/figure (* % unit)) " keys")
        systems [baseline "sled" "fjall"]
        ratio   (fn [paths] (apply tables/ratio (map #(get-in results %) paths)))
        row     (fn [label xs] (when (some some? xs) [(cons label (map tables/figure xs))]))]
    (str (tables/table (cons "Measurement" systems)
                       (mapcat (fn [[label & path]] (row label (map #(get-in (results %) path) systems)))
                               (figures keys-at)))
         "\n"
         (tables/table ["Ratio" "sled" "fjall"]
                       (mapcat (fn [[label sled] [_ fjall]] (row label [(ratio sled) (ratio fjall)]))
                               (ratios keys-at "sled") (ratios keys-at "fjall"))))))
