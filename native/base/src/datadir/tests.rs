use super::*;

fn identity(name: &str) -> NodeIdentity {
    NodeIdentity { cluster: [0xab; 16], node: 0xfeed, name: name.to_string(), incarnation: 1 }
}

#[test]
fn an_empty_directory_becomes_a_nodes_and_counts_its_starts() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("a/b");
    let mut data = DataDir::open(&path, "server 1").unwrap();
    assert_eq!(data.identity(), None);
    assert_eq!(data.next_incarnation().unwrap_err().code, Code::Invalid);
    data.save_identity(&identity("server 1")).unwrap();
    drop(data);
    let mut data = DataDir::open(&path, "server 1").unwrap();
    assert_eq!(data.identity(), Some(&identity("server 1")));
    assert_eq!(data.next_incarnation().unwrap(), 2);
    drop(data);
    assert_eq!(DataDir::open(&path, "server 1").unwrap().identity().unwrap().incarnation, 2);
    assert!(fs::read_to_string(path.join("node")).unwrap().contains("name server 1\n"));
}

#[test]
fn one_node_at_a_time_has_the_directory() {
    let root = tempfile::tempdir().unwrap();
    let mut data = DataDir::open(root.path(), "a").unwrap();
    let refused = DataDir::open(root.path(), "a").unwrap_err();
    assert_eq!(refused.code, Code::Locked);
    assert!(refused.message.contains(root.path().to_str().unwrap()), "{refused}");
    data.unlock();
    DataDir::open(root.path(), "a").unwrap();
    assert_eq!(data.save_identity(&identity("a")).unwrap_err().code, Code::Closed);
}

#[test]
fn another_name_is_refused_and_told_whose_it_is() {
    let root = tempfile::tempdir().unwrap();
    DataDir::open(root.path(), "a").unwrap().save_identity(&identity("a")).unwrap();
    let refused = DataDir::open(root.path(), "b").unwrap_err();
    assert_eq!(refused.code, Code::Invalid);
    assert!(refused.message.contains("belongs to the node \"a\""), "{refused}");
}

#[test]
fn every_cut_and_every_flipped_bit_of_the_node_file_is_refused() {
    let root = tempfile::tempdir().unwrap();
    DataDir::open(root.path(), "a").unwrap().save_identity(&identity("a")).unwrap();
    let path = root.path().join("node");
    let whole = fs::read(&path).unwrap();
    let refused = |data: &[u8]| {
        fs::write(&path, data).unwrap();
        DataDir::open(root.path(), "a").unwrap_err().code == Code::Corrupt
    };
    assert!((0..whole.len()).all(|len| refused(&whole[..len])));
    for bit in 0..whole.len() * 8 {
        let mut data = whole.clone();
        data[bit / 8] ^= 1 << (bit % 8);
        assert!(refused(&data), "bit {bit}");
    }
}

#[test]
fn a_level_closes_the_directory_to_releases_that_do_not_know_it() {
    let root = tempfile::tempdir().unwrap();
    let first_line = || fs::read_to_string(root.path().join("node")).unwrap().lines().next().unwrap().to_string();
    let mut data = DataDir::open(root.path(), "a").unwrap();
    data.save_identity(&identity("a")).unwrap();
    assert_eq!(first_line(), "quorate-node 2", "release 31e8860 opens it");
    data.raise(CLUSTER_VERSION).unwrap();
    data.raise(0).unwrap();
    drop(data);
    DataDir::open(root.path(), "a").unwrap().next_incarnation().unwrap();
    assert_eq!(first_line(), format!("quorate-node {FORMAT_MAX}"));
}

#[test]
fn a_newer_format_is_told_from_damage() {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("node"), format!("quorate-node {}\nall new\n", FORMAT_MAX + 1)).unwrap();
    let refused = DataDir::open(root.path(), "a").unwrap_err();
    assert_eq!(refused.code, Code::Corrupt);
    assert!(refused.message.contains("use a newer one"), "{refused}");
}

#[test]
fn promises_of_forming_are_kept_until_removed() {
    let root = tempfile::tempdir().unwrap();
    let mut data = DataDir::open(root.path(), "a").unwrap();
    assert_eq!(data.load_forming().unwrap(), None);
    data.save_forming(Some(b"promise")).unwrap();
    data.save_forming(Some(b"")).unwrap();
    assert_eq!(data.load_forming().unwrap().as_deref(), Some(&b""[..]));
    data.save_forming(Some(b"another")).unwrap();
    drop(data);
    let mut data = DataDir::open(root.path(), "a").unwrap();
    assert_eq!(data.load_forming().unwrap().as_deref(), Some(&b"another"[..]));
    fs::write(root.path().join("forming"), b"abcdxyz").unwrap();
    assert_eq!(data.load_forming().unwrap_err().code, Code::Corrupt);
    data.save_forming(None).unwrap();
    data.save_forming(None).unwrap();
    assert_eq!(data.load_forming().unwrap(), None);
}

#[test]
fn a_crash_while_writing_leaves_the_old_file() {
    let root = tempfile::tempdir().unwrap();
    DataDir::open(root.path(), "a").unwrap().save_identity(&identity("a")).unwrap();
    fs::write(root.path().join("node.tmp"), b"quorate-no").unwrap();
    let mut data = DataDir::open(root.path(), "a").unwrap();
    assert_eq!(data.identity(), Some(&identity("a")));
    assert_eq!(data.next_incarnation().unwrap(), 2);
}

#[test]
fn groups_have_their_places() {
    let root = tempfile::tempdir().unwrap();
    let data = DataDir::open(root.path(), "a").unwrap();
    assert_eq!(data.log_dir(0), root.path().join("group-0/log"));
    assert_eq!(data.snapshots_dir(0), root.path().join("group-0/snapshots"));
    assert_eq!(data.state_dir(3), root.path().join("group-3/state"));
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    fs::read_dir(from).unwrap().for_each(|entry| {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    });
}

#[test]
fn a_copy_is_told_from_the_directory_and_says_whether_the_node_ran() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    let mut data = DataDir::open(&at("data"), "a").unwrap();
    data.save_identity(&identity("a")).unwrap();
    copy(&at("data"), &at("running"));
    data.unlock();
    copy(&at("data"), &at("closed"));
    let state = |name: &str| {
        let data = DataDir::open(&at(name), "a").unwrap();
        (data.is_copy(), data.was_closed())
    };
    assert_eq!([state("data"), state("running"), state("closed")], [(false, true), (true, false), (true, true)]);
    // Opening and closing a copy leaves it a copy; starting a node on it makes it the original.
    let mut closed = DataDir::open(&at("closed"), "a").unwrap();
    closed.unlock();
    drop(closed);
    assert_eq!(state("closed"), (true, true));
    DataDir::open(&at("closed"), "a").unwrap().next_incarnation().unwrap();
    assert_eq!(state("closed"), (false, false));
}

#[test]
fn a_file_of_the_first_release_says_nothing_of_its_place_and_one_of_a_later_release_is_read() {
    let root = tempfile::tempdir().unwrap();
    let known =
        "quorate-node 2\ncluster abababababababababababababababab\nnode 000000000000feed\nname a\nincarnation 1\n";
    for more in ["", "news of a later release\n"] {
        fs::write(root.path().join("node"), text::seal(&format!("{known}{more}"))).unwrap();
        let data = DataDir::open(root.path(), "a").unwrap();
        assert_eq!((data.identity(), data.is_copy(), data.machine()), (Some(&identity("a")), false, None));
    }
}

#[test]
fn a_log_that_is_given_up_is_kept_beside_the_next() {
    let root = tempfile::tempdir().unwrap();
    let mut data = DataDir::open(root.path(), "a").unwrap();
    assert_eq!(data.set_log_aside(0).unwrap(), None);
    for number in 1..3 {
        fs::create_dir_all(data.log_dir(0)).unwrap();
        assert_eq!(data.set_log_aside(0).unwrap(), Some(root.path().join(format!("group-0/log-aside-{number}"))));
        assert!(!data.log_dir(0).exists());
    }
}
