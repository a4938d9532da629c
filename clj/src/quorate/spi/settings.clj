(ns quorate.spi.settings
  "The settings and write options of front ends.
  Unlike `quorate.spi`, this does not load the library, so `--help` is quick."
  (:require [quorate.impl.codec.write-options :as write-options]
            [quorate.impl.config.rules :as rules]
            [quorate.impl.config.settings :as settings]
            [quorate.impl.tokens.placeholders :as placeholders]))

(set! *warn-on-reflection* true)

(def rows
  "The rows of `quorate.impl.config.settings` that have a `:variable`. Each has its `:doc` on one line, its
  `:default-text`, and for a number the variable's `:range`."
  (vec (for [{:keys [type variable-range], [least most] :range, :as row} (settings/rows :server :http)]
         (assoc row
                :doc          (rules/description row)
                :default-text (rules/default-text row)
                :range        (case type
                                :port               [1 65535]
                                (:ms :bytes :count) (or variable-range [(or least 1) (or most 999999999999)])
                                nil)))))

(def placeholder? "See `quorate.impl.tokens.placeholders`." placeholders/placeholder?)

(def write-fields
  "The rows of `quorate.impl.codec.write-options` that have a `:field`."
  (filterv :field write-options/all))
