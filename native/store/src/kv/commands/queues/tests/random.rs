//! Random commands, including damaged ones and direct writes to the keys of queues.

use quorate_base::command::CommandId;
use quorate_base::machine::Committed;
use quorate_base::storage::Storage;

use super::*;
use crate::kv::tests::support::{Rng, STORAGE, apply_noting, committed};

fn random_write(rng: &mut Rng, store: &Store) -> Write {
    let keys = scan_all(&store.reader, b"", 0);
    let key = keys.get(rng.below(keys.len() + 1)).map_or("k".into(), |found| found.key.clone());
    let held = keys.iter().find_map(|found| found.key.strip_prefix(&MAIL.jobs(State::Held)[..]));
    let place = Bytes::copy_from_slice(held.unwrap_or_default());
    let n = rng.below(6) as u64;
    let id = job(&rng.below(9).to_string()).id;
    let due = [Due::Now, Due::Now, Due::After(n), Due::At(store.revision * 100 + 900)][rng.below(4)];
    let settle = |settlement| QueueOp::Settle { place: place.clone(), settlement };
    let op = match rng.below(34) {
        0 => {
            let more =
                ["", ":paused true", ":concurrency 2", ":retry-max-ms 900 :retry-jitter-percent 50"][rng.below(4)];
            let attempts = if n < 4 { format!(":attempts {n}") } else { String::new() };
            return edn(MAIL.options(), &format!("{{{attempts} :limit-count 9 {more}}}"));
        }
        1 => return edn(EVENTS.options(), &format!("{{:keep-ms {n} :keep-count 9 :limit-heft 80}}")),
        2 => return edn(EVENTS.reader(&id), &format!("{{:at [999 0] :seen {{:count {n}}}}}")),
        3 => return Write::PutKeeping { key, value: vec![n as u8; rng.below(60)].into(), life: None },
        4 => return Write::Delete { key },
        5 => return logs::refresh(),
        6..=8 => return logs::append(),
        9 => QueueOp::Schedule(Schedule { exclusive: rng.one_in(2), ..schedules::every(n * 1000) }),
        10 => QueueOp::Cancel(JobRef { id, place }),
        11 => QueueOp::Reschedule(JobRef { id, place }, due),
        12 => QueueOp::ReleaseExcept(vec![place]),
        13 => settle(Settlement::Done),
        14 => settle(Settlement::Lease(n)),
        15 => settle(Settlement::Retry { delay_ms: n.checked_sub(1), reason: id }),
        16..=19 => QueueOp::Claim(n as u32),
        20 => settle(Settlement::Postpone(due)),
        21 => settle(Settlement::Skip { delay_ms: n, limit_ms: n * 500, reason: id }),
        22 => settle(Settlement::LeaseTo(n, id)),
        23 => settle(Settlement::Dead(id)),
        24 => QueueOp::RunSchedule(schedules::every(0).id),
        25 => store.retries().pop().unwrap_or(QueueOp::Schedule(schedules::every_second())),
        26 => [QueueOp::Refresh, QueueOp::Refresh, QueueOp::Purge, QueueOp::Delete][rng.below(4)].clone(),
        _ => {
            let id = if n == 5 { Bytes::new() } else { id };
            let key = ["", "\x20k\0", "\x20l\0"][rng.below(3)].into();
            QueueOp::Enqueue(Enqueue { id, due, key, replace: n < 3, successor: n < 2, ..job("job") })
        }
    };
    on_queue(MAIL, op)
}

fn random_command(rng: &mut Rng, store: &Store) -> Bytes {
    if rng.one_in(5) {
        return if rng.one_in(4) { ExpiryOp::End } else { ExpiryOp::Tick { term: 1, elapsed_ms: 700 } }.encode();
    }
    let txn = Txn { writes: (0..=rng.below(3)).map(|_| random_write(rng, store)).collect(), ..Txn::default() };
    let mut body = txn.encode().unwrap();
    assert_eq!(Txn::decode(body.clone().into()).unwrap(), txn);
    if rng.one_in(8) {
        let at = rng.below(body.len());
        body[at] = rng.below(256) as u8;
    }
    body.into()
}

#[test]
fn replicas_agree_whatever_their_batches_caches_and_storage_engines() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        let (_dir, mut single) = store();
        let (dir, mut batched) = store();
        for round in 0..30 {
            let mut commands = Vec::new();
            let mut outcomes = Vec::new();
            for _ in 0..=rng.below(50) {
                single.revision += 1;
                let index = single.revision;
                let body = random_command(&mut rng, &single);
                let id = CommandId { node: rng.below(2) as u64, incarnation: 1, sequence: index };
                let time_ms = index * 100;
                let stamp_ms = (seed % 2 == 1).then_some(index * 100);
                let cluster_version = if stamp_ms.is_some() && round >= 10 { 5 } else { 0 };
                let command = Committed {
                    id,
                    term: 1,
                    time_ms,
                    stamp_ms,
                    cluster_version,
                    seed: index,
                    ..committed(index, body)
                };
                outcomes.extend(apply_noting(&mut single.machine, std::slice::from_ref(&command), &[]));
                commands.push(command);
            }
            if round % 10 == 9 {
                batched.machine.behind.write_all().unwrap();
                drop(batched);
                STORAGE.set(Storage::ALL[rng.below(2)]);
                batched = Store::open(dir.path());
            }
            assert_eq!(apply_noting(&mut batched.machine, &commands, &[]), outcomes, "seed {seed}");
            assert_eq!(batched.machine.meta.entries, single.machine.meta.entries, "seed {seed}");
        }
    }
}
