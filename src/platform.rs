//! What differs between Linux, macOS and Windows. On Windows there is only the client.
//!
//! | | the clock of `Instant` | a clock that counts a suspend | `File::sync_data` |
//! |---|---|---|---|
//! | Linux | `CLOCK_MONOTONIC` | `CLOCK_BOOTTIME` | `fdatasync` |
//! | macOS | `CLOCK_UPTIME_RAW` | `CLOCK_MONOTONIC_RAW` | `F_FULLFSYNC` |
//! | Windows | `QueryPerformanceCounter` | the same | `FlushFileBuffers` |

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use socket2::SockRef;
use tokio::net::TcpStream;

#[cfg(all(windows, feature = "server"))]
compile_error!("the features `server`, `quorum` and `testkit` need Linux or macOS");

/// Whether a listener needs `SO_REUSEADDR` to bind a port that was in use a moment ago. On Windows
/// the option would take over the port of a live listener.
pub(crate) const NEEDS_REUSEADDR: bool = cfg!(unix);

/// Whether a listener can bind a port that another socket has bound without listening.
#[cfg(feature = "testkit")]
pub(crate) const CAN_RESERVE_PORTS: bool = cfg!(target_os = "linux");

/// Whether a segment size that is set before the handshake applies to both sides. macOS overwrites
/// it in the handshake. Set afterwards, it limits only what this side sends.
pub(crate) const NEGOTIATES_SEGMENTS: bool = cfg!(target_os = "linux");

/// Two clocks that run at the same rate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Clock {
    /// Stops while the machine is suspended, as `Instant` does.
    Awake,
    /// Counts a suspend.
    Boot,
}

impl Clock {
    /// Reads the clock. Both stay at zero on Windows, where `Instant` needs no correction.
    pub(crate) fn read(self) -> Duration {
        cfg_select! {
            target_os = "linux" => {
                use rustix::time::{ClockId, clock_gettime};
                let id = match self {
                    Self::Awake => ClockId::Monotonic,
                    Self::Boot => ClockId::Boottime,
                };
                clock_gettime(id).try_into().unwrap_or_default()
            }
            target_os = "macos" => {
                // `CLOCK_MONOTONIC` is unsuitable: NTP adjusts its rate, and the resulting drift
                // would look like a suspend.
                let id = nix::time::ClockId::from_raw(match self {
                    Self::Awake => nix::libc::CLOCK_UPTIME_RAW,
                    Self::Boot => nix::libc::CLOCK_MONOTONIC_RAW,
                });
                id.now().map(Duration::from).unwrap_or_default()
            }
            _ => {
                let _ = self;
                Duration::ZERO
            }
        }
    }
}

/// Looks up a network interface by name. Windows writes the zone of an address as a number.
pub(crate) fn interface_index(name: &str) -> io::Result<u32> {
    cfg_select! {
        target_os = "linux" => {
            let any = std::os::unix::net::UnixDatagram::unbound()?;
            Ok(rustix::net::netdevice::name_to_index(any, name)?)
        }
        target_os = "macos" => { Ok(nix::net::if_::if_nametoindex(name)?) }
        _ => { Err(io::Error::new(io::ErrorKind::Unsupported, name)) }
    }
}

/// Lowers the maximum segment size of a socket. Only servers need it.
pub(crate) fn limit_segments(socket: &SockRef<'_>, bytes: u32) -> io::Result<()> {
    cfg_select! {
        // macOS refuses to raise the maximum segment size above its current value.
        unix => { socket.set_tcp_mss(bytes.min(socket.tcp_mss()?)) }
        _ => {
            let _ = (socket, bytes);
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}

/// Limits how long sent data may stay unacknowledged. Other systems than Linux keep their default.
#[allow(clippy::unnecessary_wraps, reason = "it can fail on Linux")]
pub(crate) fn set_user_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    cfg_select! {
        target_os = "linux" => {
            SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
        }
        _ => {
            let _ = (stream, timeout);
            Ok(())
        }
    }
}

/// Whether a socket call failed for lack of descriptors or memory.
pub(crate) fn is_exhausted(error: &io::Error) -> bool {
    match Errno::from_io_error(error) {
        #[cfg(unix)]
        Some(Errno::NFILE | Errno::NOMEM) => true,
        other => matches!(other, Some(Errno::MFILE | Errno::NOBUFS)),
    }
}

/// Makes it durable that a file in `directory` was renamed to `file`.
pub(crate) fn sync_rename(directory: &Path, file: &Path) -> io::Result<()> {
    if cfg!(unix) {
        return File::open(directory)?.sync_all();
    }
    // Windows documents no way to sync a directory. Flushing a file includes its metadata.
    match File::options().write(true).open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        file => file?.sync_all(),
    }
}

/// Whether other users can read a secret file. The access lists of Windows are not checked.
///
/// A file of root may be readable by its group: systemd and Kubernetes hand out secrets that way.
#[cfg(feature = "_tls")]
pub(crate) fn is_exposed(file: &std::fs::Metadata) -> bool {
    cfg_select! {
        unix => {
            use std::os::unix::fs::MetadataExt as _;
            let is_handed_out = file.uid() == 0 && !rustix::process::geteuid().is_root();
            let forbidden = if is_handed_out { 0o037 } else { 0o077 };
            file.mode() & forbidden != 0
        }
        _ => {
            let _ = file;
            false
        }
    }
}

/// The name of this machine.
pub(crate) fn host_name() -> String {
    #[cfg(unix)]
    return rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    #[cfg(not(unix))]
    std::env::var("COMPUTERNAME").unwrap_or_default()
}
