//! The time zone of a schedule. A wrong zone would repeat or skip runs, so none is guessed.

use std::{env, fs, io};

use jiff::tz::{TimeZone, TimeZoneDatabase};

const LOCALTIME: &str = "/etc/localtime";

/// Why there is no time zone.
#[derive(Debug, thiserror::Error)]
pub(super) enum ZoneError {
    #[error("unknown time zone: expected a name such as Europe/Berlin or UTC")]
    Unknown,
    #[error("cannot tell this machine's time zone, so give --time-zone: {0}")]
    Machine(jiff::Error),
}

/// Looks a zone up in the machine's database, which its scheduler uses, or else in the bundled one.
pub(super) fn named(name: &str) -> Result<TimeZone, ZoneError> {
    let name = name.trim();
    let found = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
    let known = found.ok().filter(|zone| !zone.is_unknown());
    known.ok_or(ZoneError::Unknown)
}

/// The zone of `TZ` or `/etc/localtime`. A machine with neither is on UTC, as in the C library.
#[expect(clippy::disallowed_methods, reason = "the environment names the zone")]
pub(super) fn of_machine() -> Result<TimeZone, ZoneError> {
    let file = fs::symlink_metadata(LOCALTIME);
    let has_no_file = file.is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    if has_no_file && env::var_os("TZ").is_none() {
        return Ok(TimeZone::UTC);
    }
    TimeZone::try_system().map_err(ZoneError::Machine)
}

/// The zones in which a cron may have read its crontab, each after what names it.
#[expect(clippy::disallowed_methods, reason = "the environment names the zone")]
pub(super) fn of_cron() -> impl Iterator<Item = (&'static str, TimeZone)> {
    let of_variable = env::var("CRON_TZ").ok().and_then(|name| named(&name).ok());
    let of_file = match fs::read(LOCALTIME) {
        Ok(data) => TimeZone::tzif(LOCALTIME, &data).ok(),
        Err(_) => Some(TimeZone::UTC),
    };
    let zones = [("CRON_TZ", of_variable), (LOCALTIME, of_file)];
    zones
        .into_iter()
        .filter_map(|(source, zone)| Some((source, zone?)))
}
