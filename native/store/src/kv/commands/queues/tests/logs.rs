use super::*;
use crate::kv::layout::Place;
use crate::kv::tests::support::count;

pub fn append() -> Write {
    on_log(LogOp::Append { options: Bytes::new(), weight: 10, value: "entry".into() })
}

pub fn refresh() -> Write {
    on_log(LogOp::Refresh { create: true, options: Bytes::new() })
}

impl Store {
    fn configure(&mut self, options: &str) {
        self.writes([edn(EVENTS.options(), options), refresh()]);
    }

    /// Tries to append `n` entries, and returns how many fit.
    fn fill(&mut self, n: usize) -> usize {
        (0..n).filter(|_| self.writes([append()]).succeeded()).count()
    }

    /// Commits the position after the `n`th retained entry.
    fn commit(&mut self, reader: &str, n: usize) {
        let found = scan_all(&self.reader, &EVENTS.prefix(), 0).remove(n - 1);
        let Place { revision, position, .. } = Place::parse(&found.key[EVENTS.prefix().len()..]).unwrap();
        let sums = Header::split(&found.entry.value).0.sums;
        let seen = format!("{{:count {}, :bytes {}, :weight {}}}", sums.count, sums.bytes, sums.weight);
        let position = format!("{{:at [{revision} {position}], :seen {seen}}}");
        self.writes([edn(EVENTS.reader(reader.as_bytes()), &position), refresh()]);
    }

    fn retained_after(&mut self, ms: u64) -> u64 {
        self.pass(ms);
        count(&self.reader, &EVENTS.prefix()).count
    }
}

#[test]
fn entries_are_kept_for_the_slowest_reader_and_an_idle_log_needs_no_ticks() {
    let (_dir, mut store) = store();
    store.writes(vec![append(); 10_000]);
    assert_eq!(store.retained_after(2000), 10_000);
    store.commit("fast", 9_990);
    store.commit("slow", 3);
    assert_eq!(store.retained_after(2000), 9_997);
    store.writes([Write::Delete { key: EVENTS.reader(b"slow").into() }, refresh()]);
    assert_eq!((store.retained_after(2000), store.expiries().timed), (10, false));
}

#[test]
fn a_log_of_0_3_0_is_not_trimmed_until_its_options_are_known() {
    let (_dir, mut store) = store();
    store.write(Write::Declare { prefix: EVENTS.prefix().into() });
    store.fill(300);
    store.commit("reader", 300);
    assert_eq!(store.retained_after(5000), 300);
    store.configure("{:keep-count 7}");
    assert_eq!(store.retained_after(1000), 7);
}

#[test]
fn entries_age_out_by_the_current_options_across_a_restart() {
    let (dir, mut store) = store();
    store.configure("{:keep-ms 5000}");
    store.fill(3);
    store.commit("reader", 3);
    assert_eq!(store.retained_after(5000), 3);
    store.configure("{:keep-ms 10000}");
    store.fill(2);
    drop(store);
    let mut store = Store::open(dir.path());
    assert_eq!([5000, 2000, 3000, 2000].map(|ms| store.retained_after(ms)), [5, 2, 2, 0]);
    assert!(!store.expiries().timed);
}

#[test]
fn producers_cannot_outrun_retention() {
    let (_dir, mut store) = store();
    store.configure("{:keep-bytes 1000}");
    store.fill(2000);
    assert!(store.retained_after(0) < 300);
    assert_eq!(store.retained_after(1000), 14);
}

#[test]
fn a_limit_counts_only_retained_entries_that_a_reader_has_not_consumed() {
    for limit in [":limit-count 5", ":limit-heft 50", ":limit-bytes 350"] {
        let (_dir, mut store) = store();
        store.configure(&format!("{{{limit}, :keep-ms 3000}}"));
        assert_eq!(store.fill(9), 5, "{limit}");
        store.commit("first", 4);
        assert_eq!(store.fill(1), 1, "{limit}");
        store.commit("newcomer", 2);
        assert_eq!(store.fill(9), 1, "{limit}");
        assert_eq!((store.retained_after(5000), store.fill(9)), (0, 5), "{limit}");
        store.delete_all(on_log(LogOp::Delete));
        store.assert_empty();
    }
}
