//! A disk that is soon full: a file system in memory, which only those who enter its namespace see.
//! It ends with the process that holds that.

use std::path::PathBuf;
use std::process::Command;

use lockservice::testkit::{Process, wait_until};

use super::cluster::TIMEOUT;

pub(super) struct SmallDisk {
    pub(super) member: usize,
    path: PathBuf,
    holder: Process,
}

impl SmallDisk {
    pub(super) async fn mount(member: usize, path: PathBuf, kilobytes: u32, log: PathBuf) -> Self {
        let mount = format!(
            "mount -t tmpfs -o size={kilobytes}k,mode=700 tmpfs '{}' && echo mounted && \
             exec sleep infinity",
            path.display()
        );
        let args = [
            "--mount",
            "setpriv",
            "--pdeathsig",
            "KILL",
            "sh",
            "-c",
            &mount,
        ];
        let holder = Process::start("a small disk", "unshare".as_ref(), args, log);
        let holder = holder.expect("unshare runs");
        let is_mounted = async || holder.log().contains("mounted");
        wait_until("the disk is mounted", TIMEOUT, is_mounted).await;
        Self {
            member,
            path,
            holder,
        }
    }

    /// The start of a command that sees the disk.
    pub(super) fn enter(&self) -> Vec<String> {
        let namespace = format!("--mount=/proc/{}/ns/mnt", self.holder.id());
        vec!["nsenter".to_owned(), namespace]
    }

    pub(super) fn resize(&self, kilobytes: u32) {
        let enter = self.enter();
        let resized = Command::new(&enter[0])
            .args([&enter[1], "mount", "-o"])
            .arg(format!("remount,size={kilobytes}k"))
            .arg(&self.path)
            .status();
        assert!(resized.expect("nsenter runs").success());
    }
}
