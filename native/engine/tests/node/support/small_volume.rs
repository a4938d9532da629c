//! A tmpfs in a private mount namespace, which ends with the process that holds it.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use quorate_engine::disk::{Disk, OsDisk};
use tempfile::TempDir;

pub struct SmallVolume {
    holder: Child,
    /// The mount point, as seen from outside the namespace.
    pub path: PathBuf,
    _point: TempDir,
}

impl SmallVolume {
    /// `None` where this user can mount nothing, which is reported.
    pub fn new(mib: u64) -> Option<SmallVolume> {
        SmallVolume::with_options(&format!("size={mib}m"))
    }

    /// [`SmallVolume::new`] with these options of tmpfs.
    pub fn with_options(options: &str) -> Option<SmallVolume> {
        let mounted = SmallVolume::mount(options);
        // Not println!, whose output cargo hides when a test passes.
        let mut stderr = io::stderr();
        mounted.inspect_err(|why| writeln!(stderr, "skipped: no tmpfs can be mounted: {why}").unwrap()).ok()
    }

    fn mount(options: &str) -> io::Result<SmallVolume> {
        let point = tempfile::tempdir()?;
        let script = format!("mount -t tmpfs -o {options} none \"$0\" && echo mounted && exec cat");
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", &script]).arg(point.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let holder = command.spawn()?;
        let path = format!("/proc/{}/root{}", holder.id(), point.path().display()).into();
        let mut volume = SmallVolume { holder, path, _point: point };
        let mut line = String::new();
        BufReader::new(volume.holder.stdout.take().unwrap()).read_line(&mut line)?;
        if line.is_empty() { Err(io::Error::other("unshare or mount failed")) } else { Ok(volume) }
    }

    pub fn free_bytes(&self) -> u64 {
        OsDisk.space(&self.path).unwrap().unwrap().free_bytes
    }

    /// Takes all free space with the file `name`, as another program would.
    pub fn fill(&self, name: &str) {
        let mut file = File::options().create(true).append(true).open(self.path.join(name)).unwrap();
        let error = io::copy(&mut io::repeat(1), &mut file).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    /// Gives `bytes` of the file `name` back.
    pub fn give_back(&self, name: &str, bytes: u64) {
        let len = fs::metadata(self.path.join(name)).unwrap().len();
        File::options().write(true).open(self.path.join(name)).unwrap().set_len(len.saturating_sub(bytes)).unwrap();
    }
}

impl Drop for SmallVolume {
    /// Closes the holder's input, at whose end it exits.
    fn drop(&mut self) {
        drop(self.holder.wait());
    }
}
