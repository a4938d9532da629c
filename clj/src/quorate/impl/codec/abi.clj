;; Generated; do not edit. To regenerate:
;;   make generate
(ns quorate.impl.codec.abi
  "The engine's numbers and limits. They are declared and documented in the crates in `native`.")

;; Kind in session.rs
(def ^:const kind-command 1)
(def ^:const kind-read 2)
(def ^:const kind-barrier 3)
(def ^:const kind-membership 4)
(def ^:const kind-snapshot 5)
(def ^:const kind-ask 6)
(def ^:const kind-rebuild 7)
(def ^:const kind-move 8)
(def ^:const kind-backup 9)
(def ^:const kind-member-reports 10)
(def ^:const kind-compact 20)
(def ^:const kind-recover-partition 22)
(def ^:const kind-split 21)
(def ^:const kind-confirm-tokens 30)

;; Op in session.rs
(def ^:const op-status 1)
(def ^:const op-outcome 2)
(def ^:const op-snapshot-done 3)
(def ^:const op-install-done 4)
(def ^:const op-watch 5)
(def ^:const op-unwatch 6)
(def ^:const op-metrics 7)
(def ^:const op-identity 8)
(def ^:const op-answered 9)
(def ^:const op-deliver 10)
(def ^:const op-gather 11)
(def ^:const op-digested 12)
(def ^:const op-migration-done 44)
(def ^:const op-stop-applying 45)
(def ^:const op-set-failing 80)
(def ^:const op-visibility 81)
(def ^:const op-majority-reads 46)
(def ^:const op-history 14)
(def ^:const op-state-before 15)
(def ^:const op-snapshot-path 16)
(def ^:const op-explain 21)
(def ^:const op-submit-all 22)
(def ^:const op-hand-over 30)
(def ^:const op-advertise 24)
(def ^:const op-progress 40)
(def ^:const op-record-backup 41)
(def ^:const op-read-backup 49)
(def ^:const op-verify 17)
(def ^:const op-describe 18)
(def ^:const op-recover 19)
(def ^:const op-restore 20)
(def ^:const op-confirm-copy 23)
(def ^:const op-export 42)
(def ^:const op-export-at 43)
(def ^:const op-parameters 25)
(def ^:const op-results 26)
(def ^:const op-query-results 75)
(def ^:const op-try-read 27)
(def ^:const op-catch-up 28)
(def ^:const op-tokens 50)
(def ^:const op-authorize 51)
(def ^:const op-track-lock 60)
(def ^:const op-claim-lock 61)
(def ^:const op-observe-lock 62)
(def ^:const op-forget-lock 63)
(def ^:const op-session-alive 64)
(def ^:const op-written 65)
(def ^:const op-probe 66)
(def ^:const op-contact 67)
(def ^:const op-coordination-usage 68)
(def ^:const op-supply-token 69)
(def ^:const op-watch-from 70)
(def ^:const op-take-changes 71)

;; Consistency in session.rs
(def ^:const consistency-linearizable 0)
(def ^:const consistency-lease 1)
(def ^:const consistency-local 2)

;; Queue in session.rs
(def ^:const queue-events 1)
(def ^:const queue-apply 2)

;; EventRecord in records.rs
(def ^:const event-completion 1)
(def ^:const event-leader 2)
(def ^:const event-log 3)
(def ^:const event-watch 4)
(def ^:const event-closed 5)
(def ^:const event-datagram 6)
(def ^:const event-ask 7)
(def ^:const event-routes 8)
(def ^:const event-notice 9)
(def ^:const event-problem 10)

;; ApplyRecord in records.rs
(def ^:const apply-entry 1)
(def ^:const apply-snapshot 2)
(def ^:const apply-install 3)
(def ^:const apply-closed 4)
(def ^:const apply-digest 5)
(def ^:const apply-version 6)
(def ^:const apply-try-migration 7)
(def ^:const apply-reset 8)
(def ^:const apply-cluster-version 9)

;; Action in access/questions.rs
(def ^:const action-read 1)
(def ^:const action-write 2)
(def ^:const action-produce 3)
(def ^:const action-consume 4)
(def ^:const action-administer 5)
(def ^:const action-inspect 6)
(def ^:const action-monitor 7)

;; Resource in access/questions.rs
(def ^:const resource-key 1)
(def ^:const resource-queue 2)
(def ^:const resource-log 3)
(def ^:const resource-lock 4)

;; NoticeKind in coordination/notice.rs
(def ^:const notice-turn 1)
(def ^:const notice-not-now 2)
(def ^:const notice-lost 3)
(def ^:const notice-holder 4)
(def ^:const notice-keys-lost 5)
(def ^:const notice-outage 6)
(def ^:const notice-token-wanted 7)
(def ^:const notice-rejoined 8)

;; Contact in coordination/contact.rs
(def ^:const contact-leader 1)
(def ^:const contact-failover 2)
(def ^:const contact-outage 3)

;; limits.rs
(def ^:const asks-max 64)
(def ^:const ask-answer-bytes-max 67107840)
(def ^:const client-session-ms-max 300000)
(def ^:const cron-transitions-max 512)
(def ^:const declared-max 4096)
(def ^:const entry-bytes-max 8388608)
(def ^:const frame-bytes-max 67108864)
(def ^:const handshake-frame-bytes-max 4096)
(def ^:const in-flight-max 65536)
(def ^:const key-bytes-max 65536)
(def ^:const partitions-max 64)
(def ^:const poll-buffer-bytes-min 16384)
(def ^:const scan-entries-max 4096)
(def ^:const session-ms 10000)
(def ^:const snapshot-chunk-bytes 262144)
(def ^:const token-lease-ms 1000)
(def ^:const watches-max 16384)
(def ^:const timeout-ms-max 86400000)

;; cluster_version.rs
(def ^:const baseline-cluster-version 4)
(def ^:const strict-machines-version 5)

;; Code in error.rs
(def ^:const code-closed 1)
(def ^:const code-invalid 2)
(def ^:const code-overloaded 3)
(def ^:const code-too-large 4)
(def ^:const code-timeout 5)
(def ^:const code-not-leader 6)
(def ^:const code-unavailable 7)
(def ^:const code-state-machine 8)
(def ^:const code-io 9)
(def ^:const code-corrupt 10)
(def ^:const code-refused 11)
(def ^:const code-locked 12)
(def ^:const code-address-in-use 13)
(def ^:const code-membership 14)
(def ^:const code-compacted 15)
(def ^:const code-internal 16)
(def ^:const code-no-number 17)
(def ^:const code-cross-partition 18)
(def ^:const code-denied 19)
(def ^:const code-moved 20)
(def ^:const code-busy 21)
(def ^:const code-no-space 22)
(def ^:const code-no-result 23)

(def error-keywords
  "The `:error` of each code."
  {code-closed :raft/shutdown
   code-invalid :raft/invalid
   code-overloaded :raft/overloaded
   code-too-large :raft/too-large
   code-timeout :raft/command-timeout
   code-not-leader :raft/not-leader
   code-unavailable :raft/unavailable
   code-state-machine :raft/state-machine
   code-io :raft/io
   code-corrupt :raft/corrupt
   code-refused :raft/refused
   code-locked :raft/locked
   code-address-in-use :raft/address-in-use
   code-membership :raft/membership
   code-compacted :raft/compacted
   code-internal :raft/internal
   code-no-number :data/no-number
   code-cross-partition :raft/cross-partition
   code-denied :raft/denied
   code-no-space :raft/no-space
   code-no-result :raft/no-result})
