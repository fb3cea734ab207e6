//! Reads the input as a backup, an export or a listing.

use lockservice::types::UnixTime;
use lockservice_programs::saved::SavedFile;

/// Checks that a file which is cut off is refused, and that `lockd restore` and `lockc jobs import`
/// survive any contents. A fuzzer cannot guess a checksum, so those two get the file without that
/// check.
pub fn backup(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    if SavedFile::parse(text).is_ok() {
        let whole = text.trim_end();
        for end in [whole.len() / 2, whole.len() - 1] {
            let cut = &whole[..whole.floor_char_boundary(end)];
            assert!(SavedFile::parse(cut).is_err(), "{cut}");
        }
    }
    let read = || Some(SavedFile::parse_unchecked(text).ok()?.0);
    if let Some(Ok(state)) = read().map(SavedFile::into_state) {
        assert!(state.highest_token().get() < 1 << 53);
        assert!(state.leases().next().is_none(), "no session comes back");
        let _ = state.contents();
    }
    for now in [0, 1_800_000_000, u64::MAX] {
        drop(read().map(|it| it.into_records(UnixTime(now))));
    }
}
