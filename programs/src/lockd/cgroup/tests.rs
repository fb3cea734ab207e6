use std::collections::BTreeMap;

use super::*;

const VERSION_1: &str = "31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755\n\
    35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory\n\
    36 31 0:33 / /sys/fs/cgroup/devices rw,relatime - cgroup cgroup rw,devices\n";
const VERSION_2: &str =
    "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

/// The limit where these files are.
fn limited(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
    let files: BTreeMap<&Path, &str> = files
        .iter()
        .map(|(path, text)| (Path::new(*path), *text))
        .collect();
    limit(groups, mounts, |file| {
        files.get(file).map(|text| (*text).to_owned())
    })
}

#[test]
fn the_limit_of_a_group_of_version_1_is_found() {
    let groups = "5:devices:/\n4:memory:/system.slice/lockd.service\n0::/\n";
    let file = "/sys/fs/cgroup/memory/system.slice/lockd.service/memory.limit_in_bytes";
    let limit = |text| limited(groups, VERSION_1, &[(file, text)]);
    assert_eq!(limit("67108864\n"), Some(67_108_864));
    assert_eq!(limit("9223372036854771712\n"), None);
    assert_eq!(limit("soon\n"), None);
    assert_eq!(limited(groups, VERSION_1, &[]), None);
}

#[test]
fn the_limit_of_a_group_of_version_2_is_found() {
    let groups = "0::/system.slice/lockd.service\n";
    let directory = "/sys/fs/cgroup/system.slice/lockd.service";
    let max = format!("{directory}/memory.max");
    let high = format!("{directory}/memory.high");
    let limit = |a, b| limited(groups, VERSION_2, &[(&max, a), (&high, b)]);
    assert_eq!(limit("67108864\n", "max\n"), Some(67_108_864));
    assert_eq!(limit("67108864\n", "50331648\n"), Some(50_331_648));
    assert_eq!(limit("max\n", "max\n"), None);
}

#[test]
fn the_smallest_limit_on_the_way_up_counts() {
    let groups = "0::/pods/one/lockd\n";
    let files = [
        ("/sys/fs/cgroup/pods/one/lockd/memory.max", "max"),
        ("/sys/fs/cgroup/pods/one/memory.max", "2000"),
        ("/sys/fs/cgroup/pods/memory.max", "3000"),
    ];
    assert_eq!(limited(groups, VERSION_2, &files), Some(2_000));
}

#[test]
fn a_container_that_sees_its_own_group_at_the_mount_is_limited_by_it() {
    let file = [("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000")];
    let mounts = "35 31 0:32 /docker/1f2e /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
    for group in [
        "4:memory:/docker/1f2e\n",
        "4:memory:/\n",
        "4:memory:/../..\n",
    ] {
        assert_eq!(limited(group, mounts, &file), Some(1_000), "{group}");
    }
    let file = [("/sys/fs/cgroup/memory.max", "1000")];
    for group in ["0::/\n", "0::/../../pod\n"] {
        let mounts = VERSION_2;
        let found = limited(group, mounts, &file);
        assert_eq!(found, Some(1_000), "{group}");
    }
}

#[test]
fn a_machine_with_both_versions_is_limited_by_the_one_that_has_the_controller() {
    let both = format!(
        "{VERSION_1}41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n"
    );
    let groups = "4:cpu,memory:/a\n0::/b\n";
    let file = [("/sys/fs/cgroup/memory/a/memory.limit_in_bytes", "1000")];
    assert_eq!(limited(groups, &both, &file), Some(1_000));
}

#[test]
fn what_is_no_such_file_limits_nothing() {
    for text in ["", "\n\n", "x", "4:memory", " - ", "1 2 3 4 5 - cgroup2"] {
        assert_eq!(limited(text, VERSION_2, &[]), None, "{text}");
        assert_eq!(limited("0::/\n", text, &[]), None, "{text}");
    }
}

#[test]
fn a_mount_with_a_blank_in_its_path_is_found() {
    let mounts = "29 23 0:26 / /my\\040groups rw - cgroup2 cgroup2 rw\n";
    let file = [("/my groups/a/memory.max", "1000")];
    assert_eq!(limited("0::/a\n", mounts, &file), Some(1_000));
}
