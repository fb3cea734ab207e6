//! Data directories that cannot be used, and disks that are full.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::Command;

use futures::future::join_all;
use lockservice::testkit::wait_until;
use lockservice_test_support::skip::skip;

use super::cluster::{Cluster, TIMEOUT};
use crate::support::missing_namespaces;

/// What can happen to the data of a server that does not run, and what the server says then.
type Harm = (fn(&Path), &'static str);

const HARMS: [Harm; 6] = [
    (writable, "run `chmod 700 "),
    (older, "has format 1, which this version cannot read"),
    (newer, "start it with the `lockd` that wrote it"),
    (flipped, "log-00000001 is damaged at byte "),
    (without_log, "log-00000001 is missing"),
    (without_identity, "identity is missing"),
];

fn writable(data: &Path) {
    fs::set_permissions(data, Permissions::from_mode(0o777)).expect("they are set");
}

fn older(data: &Path) {
    set_format(data, 1);
}

fn newer(data: &Path) {
    set_format(data, 4);
}

fn set_format(data: &Path, format: u32) {
    let identity = data.join("identity");
    let text = fs::read_to_string(&identity).expect("it is text");
    let text = text.replace("format 3", &format!("format {format}"));
    fs::write(identity, text).expect("it is written");
}

/// Flips a bit at the start of the log. Elsewhere it could be one that means nothing.
fn flipped(data: &Path) {
    let (log, _) = open_log(data);
    let mut byte = [0];
    log.read_exact_at(&mut byte, 0).expect("it is read");
    log.write_all_at(&[byte[0] ^ 1], 0).expect("it is written");
}

fn without_log(data: &Path) {
    fs::remove_file(data.join("log-00000001")).expect("it is there");
}

fn without_identity(data: &Path) {
    fs::remove_file(data.join("identity")).expect("it is there");
}

/// Zeroes the end of the last write to the log, as a crash can.
fn tear(data: &Path) {
    let (log, used) = open_log(data);
    log.write_all_at(&[0; 20], used - 20)
        .expect("it is written");
}

/// Returns the log, and where the zeros behind it begin.
fn open_log(data: &Path) -> (File, u64) {
    let path = data.join("log-00000001");
    let bytes = fs::read(&path).expect("it is read");
    let last = bytes.iter().rposition(|byte| *byte != 0).expect("a log");
    let log = File::options().read(true).write(true).open(path);
    (log.expect("it is opened"), last as u64 + 1)
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to); // An earlier copy may exist.
    fs::create_dir(to).expect("it is made");
    fs::set_permissions(to, Permissions::from_mode(0o700)).expect("they are set");
    for file in fs::read_dir(from).expect("a directory") {
        let file = file.expect("a file");
        fs::copy(file.path(), to.join(file.file_name())).expect("it is copied");
    }
}

#[tokio::test]
async fn data_that_cannot_be_used_is_refused_by_name_and_nothing_is_lost() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let own = cluster.data_dir(0);
    let other = cluster.data_dir(4);

    std::os::unix::fs::symlink(&own, &other).expect("a link");
    let (code, used) = cluster.try_start(4, "unix:other").await;
    assert!(used.contains("is in use by process"), "{used}");
    assert_eq!(code, Some(69));
    fs::remove_file(&other).expect("the link");

    // A copy has the votes that the original has cast so far, but would not know of later ones.
    copy(&own, &other);
    let elsewhere = cluster.address(4);
    let (code, twice) = cluster.try_start(4, &elsewhere).await;
    assert!(twice.contains("another copy of this data"), "{twice}");
    assert_eq!(code, Some(70));

    cluster.kill_all();
    for (harm, why) in HARMS {
        copy(&own, &other);
        harm(&other);
        let (code, told) = cluster.try_start(4, &elsewhere).await;
        assert!(told.contains(why), "{why}: {told}");
        assert_eq!(code, Some(69));
    }
    tear(&own);
    cluster.start_all().await;
    assert_eq!(clerk.lock("a").await, Ok(false));
    cluster.wait_until_whole();
}

#[tokio::test]
async fn members_start_beside_an_operators_files_and_leave_them_alone() {
    const FILES: [&str; 4] = [".bash_history", "log-1", "notes", "snapshot-backup.tgz"];
    let mut cluster = Cluster::begun().await;
    cluster.lockc(&["lock", "a"]).assert().code(0);
    cluster.kill_all();
    let directories = [0, 1, 2].map(|member| cluster.data_dir(member));
    let files = directories
        .iter()
        .flat_map(|it| FILES.map(|name| it.join(name)));
    for file in files.clone() {
        fs::write(file, "mine").expect("it is written");
    }
    cluster.start_all().await;
    cluster.wait_until_whole();
    cluster.lockc(&["lock", "a"]).assert().code(1);
    for file in files {
        assert_eq!(fs::read_to_string(file).expect("it is there"), "mine");
    }
    let warning = format!("that are not the server's: {:?} count=4", &FILES[..3]);
    assert!(cluster.log(0).contains(&warning), "{}", cluster.log(0));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn members_restart_on_volumes_that_the_kubelet_has_mounted_again() {
    let mut cluster = Cluster::begun().await;
    cluster.lockc(&["lock", "a"]).assert().code(0);
    cluster.kill_all();
    for data in (0..3).map(|member| cluster.data_dir(member)) {
        fs::create_dir(data.join(".snapshot")).expect("a directory");
        for fs_group in [&["-R", "g+rwX"][..], &["g+s"]] {
            let changed = Command::new("chmod").args(fs_group).arg(&data).status();
            assert!(changed.expect("chmod runs").success());
        }
    }
    cluster.start_all().await;
    cluster.wait_until_whole();
    cluster.lockc(&["lock", "a"]).assert().code(1);
}

#[tokio::test]
async fn a_memory_limit_that_a_member_cannot_keep_gets_a_warning() {
    let mut cluster = Cluster::new();
    for (member, limit, warns) in [(0, "63MiB", true), (1, "64MiB", false)] {
        cluster.start_as(member, &["--max-memory", limit]).await;
        assert_eq!(
            cluster.log(member).contains("may exceed a memory limit"),
            warns
        );
    }
}

/// What the first files of a data directory take, in KiB: a log, an identity, and a lock.
const FIRST_FILES: u32 = (4 << 10) + 4 + 4;

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_whose_disk_is_full_ends_and_says_so_while_the_others_go_on() {
    if let Some(why) = missing_namespaces(&["--mount"]) {
        return skip(&format!("a server whose disk is full: {why}"));
    }
    let mut cluster = Cluster::new();
    cluster.give_small_disk(2, FIRST_FILES - 4).await;
    let address = cluster.address(2);
    let (code, full) = cluster.try_start(2, &address).await;
    assert!(full.contains("free some space"), "{full}");
    assert_eq!(code, Some(69));

    // The disk has room for the server to start, but not for it to become a member.
    cluster.resize_disk(FIRST_FILES);
    cluster.start_all().await;
    cluster.refused(&["members", "init"], 1, "free some space");
    cluster.resize_disk(FIRST_FILES + 4);
    cluster.lockc(&["members", "init"]).assert().code(0);
    cluster.wait_until_whole();

    // Each name is about 1 KiB, so the log soon needs another file.
    let clerk = cluster.clerk().await;
    let mut batch = 0;
    while cluster.is_running(2) {
        let names = (0..64).map(|number| format!("{batch}/{number:01000}"));
        let locked = join_all(names.map(|name| clerk.lock(name))).await;
        assert_eq!(locked, vec![Ok(true); 64]);
        batch += 1;
    }
    let told = cluster.log(2);
    assert!(told.contains("free some space"), "{told}");
    cluster.resize_disk(10 * FIRST_FILES);
    cluster.start(2).await;
    cluster.wait_until_whole();
    assert_eq!(clerk.lock(format!("0/{:01000}", 0)).await, Ok(false));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_member_of_another_cluster_is_named_and_neither_cluster_loses_a_lock() {
    let mut one = Cluster::begun().await;
    let mut other = Cluster::begun().await;
    for cluster in [&one, &other] {
        cluster.lockc(&["lock", "a"]).assert().code(0);
    }
    let place = (other.leader() + 1) % 3;
    let address = one.address(place);
    other.refused(&["members", "add", &address], 1, "belongs to cluster ");

    // A server with a data directory of one cluster starts at the address of a member of the other.
    one.kill(place);
    other.kill(place);
    let home = one.data_dir(place);
    let away = other.data_dir(3);
    fs::rename(&home, &away).expect("it is moved");
    let address = other.address(place);
    other.start_at(3, &address).await;
    let told = async || other.log(3).contains("not a member of the same cluster");
    wait_until("it says so", TIMEOUT, told).await;
    // Clients get an error too, which names the server.
    other.refused(&["lock", "a"], 2, &format!("{address} "));

    other.kill(3);
    fs::rename(&away, &home).expect("it is moved back");
    for cluster in [&mut one, &mut other] {
        cluster.start(place).await;
        cluster.wait_until_whole();
        cluster.lockc(&["lock", "a"]).assert().code(1);
    }
}
