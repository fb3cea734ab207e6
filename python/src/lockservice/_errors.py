"""The exceptions. The native half raises them by name."""


class LockError(Exception):
    """The base of all exceptions of this package."""

    may_have_happened: bool = False
    """Whether the operation may have taken effect, or may still. A failed acquisition has not."""


class InvalidArgument(LockError, ValueError):
    """An argument or a `LOCK_*` variable is invalid."""


class LockTimeout(LockError, TimeoutError):
    """Others held the lock for the whole `timeout`."""


class LockLost(LockError):
    """The lock ended before it was released. Others may have held it during the work."""

    may_have_happened = True


class NotHeld(LockError, RuntimeError):
    """The lock was not acquired, or was released already."""


class NotRecorded(LockError):
    """A job has succeeded, but the servers did not confirm its record. It may run again."""

    may_have_happened = True


class Unavailable(LockError):
    """The servers did not answer, or could not take the request."""


class AccessDenied(LockError):
    """The access policy of the servers denies the request."""


class WaitStopped(LockError):
    """`stop_waiting` was called, so the client acquires and observes no more locks."""


class ClientClosed(LockError):
    """The client was closed."""
