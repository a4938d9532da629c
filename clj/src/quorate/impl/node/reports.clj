(ns quorate.impl.node.reports
  "Asks the other members about themselves."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn members!
  "See `quorate.spi/member-reports!`."
  ^Answer [rt timeout-ms]
  (node/request! rt abi/kind-member-reports :member-reports (byte-array 0) timeout-ms
                 (fn [payload]
                   (mapv (fn [report] (update report :status #(some-> % wire/utf-8 codec/read-text)))
                         (codec/read-text (let [in (wire/buffer payload)]
                                            (wire/utf-8 (wire/take-text in (.remaining in)))))))))
