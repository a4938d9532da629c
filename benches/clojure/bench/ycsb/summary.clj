(ns bench.ycsb.summary
  "The tables and the plot of `bench.ycsb`."
  (:require [bench.tables :as tables :refer [figure]]
            [clojure.string :as str]))

(def ^:private phases
  [["load" "Load" "100% inserts"] ["A" "A" "50% reads, 50% updates"] ["B" "B" "95% reads, 5% updates"]
   ["C" "C" "100% reads"] ["E" "E" "95% scans, 5% inserts"]])

(def ^:private systems
  [["sled" "Quorate (sled)" "#56b4e9"] ["fjall" "Quorate (fjall)" "#0072b2"] ["etcd" "etcd" "#e69f00"]])

(defn- caption [results {:keys [records record-bytes servers threads]}]
  (str (figure records) " records of " record-bytes " bytes, " servers (if (= 1 servers) " server, " " servers, ")
       threads " client threads, linearizable reads" (some->> (get-in results ["etcd" "load" :etcd]) (str ", etcd "))))

(defn text [results settings]
  (str "Successful operations per second; " (caption results settings) ".\n\n"
       (tables/table (concat ["Workload"] (map second systems) ["sled ÷ etcd" "fjall ÷ etcd"])
                     (for [[phase title mix] phases
                           :let [[sled fjall etcd] (map #(get-in results [(first %) phase :rate]) systems)]]
                       (cons (str title ": " mix)
                             (map figure [sled fjall etcd (tables/ratio sled etcd) (tables/ratio fjall etcd)]))))
       "\n"
       (tables/table ["Workload" "System" "Seconds" "Errors" "Latency in ms, p50 / p99"]
                     (for [[phase title] phases
                           [system label] systems
                           :let  [{:keys [seconds errors latency-us]} (get-in results [system phase])]
                           :when seconds]
                       [title label (figure seconds) (figure errors)
                        (str/join ", " (for [[operation us] (sort latency-us)]
                                         (str (str/lower-case operation) " "
                                              (str/join " / " (map #(figure (/ % 1e3)) us)))))]))))

(defn- label [x y style text]
  (str "<text x='" x "' y='" y "' " style ">" text "</text>"))

(defn- bar [y longest [_ title colour] {:keys [rate errors]}]
  (let [width (long (* 380 (/ (or rate 0) longest)))]
    [(label 282 (+ y 13) "text-anchor='end'" title)
     (str "<rect x='290' y='" y "' width='" width "' height='17' fill='" colour "'/>")
     (label (+ 296 width) (+ y 13) ""
            (if rate (str (figure rate) (when (pos? errors) (str " (" errors " errors)"))) "not measured"))]))

(defn svg [results settings]
  (let [longest (apply max 1 (keep :rate (mapcat vals (vals results))))
        title   "YCSB: operations per second (higher is better)"]
    (->> ["<svg xmlns='http://www.w3.org/2000/svg' width='780' height='460' viewBox='0 0 780 460' role='img'"
          "     font-family='sans-serif' font-size='12' fill='#222'>"
          (str "<title>" title "</title><rect width='780' height='460' fill='#fff'/>")
          (label 16 28 "font-size='16' font-weight='bold'" title)
          (label 16 48 "fill='#555'" (caption results settings))
          (for [[y [phase title mix]] (map vector (iterate #(+ % 78) 72) phases)]
            [(label 16 (+ y 24) "font-size='14' font-weight='bold'" title)
             (label 16 (+ y 42) "fill='#555'" mix)
             (map-indexed #(bar (+ y (* 20 %1)) longest %2 (get-in results [(first %2) phase])) systems)])
          "</svg>\n"]
         flatten
         (str/join "\n"))))
