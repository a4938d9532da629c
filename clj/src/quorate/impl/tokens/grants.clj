(ns quorate.impl.tokens.grants
  "The kinds of grant that a token can have, for every place where one is made. The engine decides what they allow.")

(set! *warn-on-reflection* true)

(def lists
  "The grants that take several values. `:key` is the key in a token's map, and `:option` that of `quorate token`.
  `:typed?` values are keys or names of any type; the others are strings."
  [{:key :read,              :option "--read",             :value "PREFIX"}
   {:key :write,             :option "--write",            :value "PREFIX"}
   {:key :read-keys,         :option "--read-keys",        :value "PREFIX"}
   {:key :write-keys,        :option "--write-keys",       :value "PREFIX"}
   {:key :read-edn,          :option "--read-edn",         :value "PREFIX", :typed? true}
   {:key :write-edn,         :option "--write-edn",        :value "PREFIX", :typed? true}
   {:key :data,              :option "--data",             :value "NAME",   :typed? true}
   {:key :locks,             :option "--lock",             :value "NAME",   :typed? true}
   {:key :lock-prefixes,     :option "--lock-prefix",      :value "PREFIX"}
   {:key :queues,            :option "--queue",            :value "NAME",   :typed? true}
   {:key :produce-queues,    :option "--produce-queue",    :value "NAME",   :typed? true}
   {:key :consume-queues,    :option "--consume-queue",    :value "NAME",   :typed? true}
   {:key :administer-queues, :option "--administer-queue", :value "NAME",   :typed? true}
   {:key :logs,              :option "--log",              :value "NAME",   :typed? true}
   {:key :produce-logs,      :option "--produce-log",      :value "NAME",   :typed? true}
   {:key :consume-logs,      :option "--consume-log",      :value "NAME",   :typed? true}
   {:key :administer-logs,   :option "--administer-log",   :value "NAME",   :typed? true}
   {:key :groups,            :option "--group",            :value "NAME"}
   {:key :query-groups,      :option "--query-group",      :value "NAME"}
   {:key :submit-groups,     :option "--submit-group",     :value "NAME"}])

(def flags
  "The grants that are true or false."
  [{:key :admin?, :option "--admin"}
   {:key :metrics?, :option "--metrics"}])

(def root-flags
  "The grants for a state machine in the root group. Such a cluster has no store to keep tokens in, so only configured
  tokens have these."
  [{:key :query?} {:key :submit?}])
