//! Log entries as readable text: one line for an entry, and below it one line for each command.

use std::fmt::Write;

use quorate_base::command::Command;
use quorate_base::error::Failure;
use quorate_base::machine::VersionChange;
use quorate_raft::raft_types::{Entry, Membership, Payload};
use quorate_store::kv::op::{
    Append, Condition, Due, ExpiryOp, Guard, JobRef, Lifetime, LimitedTick, LogOp, QueueOp, Settlement, Shortage,
    SplitOp, TwoPhase, Txn, Write as Change,
};

/// How many characters of a key, value or body are shown.
const SHOWN_CHARACTERS: usize = 100;
/// How many bytes of a binary body are shown.
const SHOWN_BYTES: usize = 24;

/// `entry` as lines; `store` says whether its commands are those of the key-value store. Fails with `Corrupt` when it
/// cannot be decoded.
pub fn entry(entry: &Entry, store: bool) -> Result<String, Failure> {
    let mut out = format!("{} term {} ", entry.log_id.index, entry.log_id.leader_id.term);
    match &entry.payload {
        Payload::Blank => out.push_str("blank\n"),
        Payload::Membership(membership) => {
            out.push_str(&members(membership));
            out.push('\n');
        }
        Payload::Normal(batch) => {
            let decoded = batch.decode()?;
            let (commands, bytes, time) = (decoded.commands.len(), batch.0.len(), decoded.time_ms);
            if decoded.cluster_version > 0 {
                return Ok(out + &format!("cluster version {}\n", decoded.cluster_version));
            }
            if let Some(VersionChange { from, to, migrate }) = VersionChange::of_batch(batch) {
                let how = if migrate { format!("migrating from {from}") } else { "of a new cluster".into() };
                return Ok(out + &format!("machine version {to}, {how}\n"));
            }
            // Writing to a String cannot fail.
            let _ = writeln!(out, "batch of {commands} commands, {bytes} bytes, time {time} ms");
            for command in &decoded.commands {
                let _ = writeln!(out, "  {} {} bytes: {}", command.id, command.body.len(), body(command, store));
            }
        }
    }
    Ok(out)
}

fn members(membership: &Membership) -> String {
    let name = |id: &u64| {
        let member = membership.get_node(id).filter(|member| !member.name.is_empty());
        member.map_or(format!("{id:x}"), |member| format!("{} ({id:x}) {}", member.name, member.address).trim().into())
    };
    let list = |ids: Vec<u64>| ids.iter().map(name).collect::<Vec<_>>().join(", ");
    let voters: Vec<String> =
        membership.get_joint_config().iter().map(|ids| format!("[{}]", list(ids.iter().copied().collect()))).collect();
    let learners: Vec<u64> = membership.non_write_voter_ids().collect();
    let learners = if learners.is_empty() { String::new() } else { format!(", learners [{}]", list(learners)) };
    format!("membership: voters {}{learners}", voters.join(" and "))
}

fn body(command: &Command, store: bool) -> String {
    if store && let Some(LimitedTick { term, elapsed_ms, headroom_bytes }) = LimitedTick::decode(&command.body) {
        return format!("{elapsed_ms} ms passed in term {term}; schedules may add {headroom_bytes} bytes");
    }
    if store && let Some(upkeep) = ExpiryOp::decode(&command.body) {
        return match upkeep {
            ExpiryOp::Tick { term, elapsed_ms } => format!("{elapsed_ms} ms passed in term {term}"),
            ExpiryOp::Renew { last_ms } => format!("the session lasts for {last_ms} ms more"),
            ExpiryOp::End => "the session ends".into(),
        };
    }
    if store && let Ok(txn) = Txn::decode(command.body.clone()) {
        return transaction(&txn);
    }
    if store && let Some(step) = TwoPhase::decode(&command.body) {
        return match step {
            TwoPhase::Prepare(prepare) => format!("Prepare {:?}: {}", prepare.id, transaction(&prepare.part)),
            TwoPhase::Decide(decide) => format!("Decide {:?}: {}", decide.id, transaction(&decide.part)),
            TwoPhase::Forget { ids } => format!("Forget {} transactions", ids.len()),
            other => format!("{other:?}"),
        };
    }
    if store && let Some(step) = SplitOp::decode(&command.body) {
        return format!("split: {step:?}").chars().take(SHOWN_CHARACTERS).collect();
    }
    if store && let Some(shortage) = Shortage::decode(&command.body) {
        return format!("refused: {}", shortage.refusal());
    }
    text(&command.body)
}

fn transaction(txn: &Txn) -> String {
    let guards: Vec<String> = txn.guards.iter().map(guard).collect();
    let list = |changes: &[Change]| changes.iter().map(change).collect::<Vec<_>>().join(", ");
    match (guards.is_empty(), txn.else_writes.is_empty()) {
        (true, _) => list(&txn.writes),
        (false, true) => format!("if {} then {}", guards.join(" and "), list(&txn.writes)),
        (false, false) => {
            format!("if {} then {} else {}", guards.join(" and "), list(&txn.writes), list(&txn.else_writes))
        }
    }
}

fn guard(guard: &Guard) -> String {
    let key = text(&guard.key);
    match &guard.condition {
        Condition::Exists => format!("{key} exists"),
        Condition::Absent => format!("{key} is absent"),
        Condition::Value(value) => format!("{key} is {}", text(value)),
        Condition::ModRevision(revision) => format!("{key} changed at {revision}"),
        Condition::CreateRevision(revision) => format!("{key} created at {revision}"),
        Condition::Unchanged(revision) => format!("all below {key} unchanged since {revision}"),
        Condition::AtMost(measure, most) => format!("{measure:?} below {key} at most {most}"),
    }
}

fn change(change: &Change) -> String {
    match change {
        Change::Put { key, value } => format!("put {} {}", text(key), text(value)),
        Change::PutFor { key, value, life } => {
            format!("put {} {}{}", text(key), text(value), until(Some(*life), false))
        }
        Change::PutKeeping { key, value, life } => format!("put {} {}{}", text(key), text(value), until(*life, true)),
        Change::AddFor { key, number, keep, life } => format!("add {number} to {}{}", text(key), until(*life, *keep)),
        Change::Undeclare { prefix } => format!("undeclare {}", text(prefix)),
        Change::Queue { name, op } => format!("queue {}: {}", text(name), queue_op(op)),
        Change::Log { name, op } => match op {
            LogOp::Append { value, .. } => format!("log {}: append {}", text(name), text(value)),
            LogOp::Refresh { .. } => format!("log {}: refresh", text(name)),
            LogOp::Delete => format!("log {}: delete", text(name)),
        },
        Change::PutAside { key, value, ms, home } => {
            format!("put {} {} for {ms} ms, then under {}", text(key), text(value), text(home))
        }
        Change::Append(Append { prefix, value, aside, .. }) => {
            let later = aside.as_ref().map_or(String::new(), |(_, ms)| format!(" after {ms} ms"));
            format!("append {} below {}{later}", text(value), text(prefix))
        }
        Change::Take { prefix, aside, max } => format!("take {max} from {} to {}", text(prefix), text(aside)),
        Change::Delete { key } => format!("delete {}", text(key)),
        Change::Add { key, number } => format!("add {number} to {}", text(key)),
        Change::DeleteRange { from, to, .. } => format!("delete from {} to {}", text(from), text(to)),
        Change::Declare { prefix } => format!("declare {}", text(prefix)),
        Change::Get { key } => format!("get {}", text(key)),
    }
}

fn until(life: Option<Lifetime>, keep: bool) -> String {
    let end = match life {
        None => String::new(),
        Some(Lifetime::Session) => " until the session ends".into(),
        Some(Lifetime::Ttl(ms)) => format!(" until {ms} ms have passed"),
        Some(Lifetime::Until(epoch_ms)) => format!(" until time {epoch_ms} ms"),
    };
    if keep { end + " (an existing key keeps its expiry)" } else { end }
}

fn queue_op(op: &QueueOp) -> String {
    let job = |job: &JobRef| text(if job.id.is_empty() { &job.place } else { &job.id });
    let when = |due: Due| match due {
        Due::Now => "now".to_owned(),
        Due::After(ms) => format!("after {ms} ms"),
        Due::At(epoch_ms) => format!("at time {epoch_ms} ms"),
    };
    match op {
        QueueOp::Enqueue(new) => format!("enqueue {} due {}", text(&new.value), when(new.due)),
        QueueOp::Claim(max) => format!("claim {max}"),
        QueueOp::Settle { place, settlement } => match settlement {
            Settlement::Done => format!("complete {}", text(place)),
            Settlement::Retry { .. } => format!("retry {}", text(place)),
            Settlement::Dead(_) => format!("dead-letter {}", text(place)),
            Settlement::Release => format!("release {}", text(place)),
            Settlement::Lease(ms) | Settlement::LeaseTo(ms, _) => format!("lease {} for {ms} ms", text(place)),
            Settlement::Postpone(due) => format!("postpone {}, due {}", text(place), when(*due)),
            Settlement::Skip { .. } => format!("skip {}", text(place)),
        },
        QueueOp::Cancel(which) => format!("cancel {}", job(which)),
        QueueOp::Reschedule(which, due) => format!("make {} due {}", job(which), when(*due)),
        QueueOp::ReleaseExcept(places) => format!("release all but {} jobs", places.len()),
        QueueOp::Delete => "delete".into(),
        QueueOp::Purge => "purge".into(),
        QueueOp::Schedule(schedule) => format!("schedule {} as {}", text(&schedule.value), text(&schedule.id)),
        QueueOp::RunSchedule(id) => format!("run the schedule {}", text(id)),
        QueueOp::RetryDead { from, place, .. } => format!("retry the letter {} in {}", text(place), text(from)),
        QueueOp::Refresh => "refresh".into(),
    }
}

/// Quoted text, or the bytes in hexadecimal when `data` is not text; either is cut when it is long.
fn text(data: &[u8]) -> String {
    let printable = std::str::from_utf8(data).ok();
    match printable.filter(|text| text.chars().all(|character| !character.is_control() || character.is_whitespace())) {
        Some(text) => {
            let mut shown: String = text.chars().take(SHOWN_CHARACTERS).collect();
            let more = if shown.len() < text.len() { "…" } else { "" };
            shown = format!("{shown:?}{more}");
            shown
        }
        None => {
            let hex: String = data.iter().take(SHOWN_BYTES).map(|byte| format!("{byte:02x}")).collect();
            format!("0x{hex}{}", if data.len() > SHOWN_BYTES { "…" } else { "" })
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::CommandId;

    fn shown(body: Vec<u8>, store: bool) -> String {
        let id = CommandId { node: 0xab, incarnation: 2, sequence: 3 };
        super::body(&Command { id, low_water: 1, body: body.into() }, store)
    }

    #[test]
    fn commands_of_the_store_are_shown_as_what_they_do() {
        let condition = Condition::Value("old".into());
        assert_eq!(shown(Txn::put("k", "v").encode().unwrap(), true), "put \"k\" \"v\"");
        let guarded = Txn::put_if("k", condition, "new").encode().unwrap();
        assert_eq!(shown(guarded, true), "if \"k\" is \"old\" then put \"k\" \"new\"");
        assert_eq!(shown(Txn::delete(vec![0, 255]).encode().unwrap(), true), "delete 0x00ff");
        assert_eq!(shown(Txn::add("n", -3).encode().unwrap(), true), "add -3 to \"n\"");
        let short = Txn::put_for("k", "v", Lifetime::Ttl(9)).encode().unwrap();
        assert_eq!(shown(short, true), "put \"k\" \"v\" until 9 ms have passed");
        assert_eq!(shown(Txn::append("q", "v").encode().unwrap(), true), "append \"v\" below \"q\"");
        assert_eq!(shown(Txn::take("q", "h", 3).encode().unwrap(), true), "take 3 from \"q\" to \"h\"");
        let later = QueueOp::Reschedule(JobRef { id: "j".into(), ..JobRef::default() }, Due::At(9));
        assert_eq!(change(&Change::Queue { name: "q".into(), op: later }), "queue \"q\": make \"j\" due at time 9 ms");
        assert_eq!(shown(ExpiryOp::Renew { last_ms: 7 }.encode().into(), true), "the session lasts for 7 ms more");
    }

    #[test]
    fn other_commands_are_shown_as_text_or_bytes_and_not_at_any_length() {
        assert_eq!(shown(b"{:op :set}".to_vec(), false), "\"{:op :set}\"");
        assert_eq!(shown(vec![7; 30], false), format!("0x{}…", "07".repeat(24)));
        let long = shown("é".repeat(500).into_bytes(), true);
        assert_eq!(long.chars().count(), SHOWN_CHARACTERS + 3);
    }
}
