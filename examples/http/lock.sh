#!/bin/sh
# Runs a command while it holds a lock: lock.sh NAME COMMAND [ARGUMENT...]
#
# LOCK_URLS           the `lockd --http` of all servers: "http://10.0.0.1:5190,http://10.0.0.2:5190"
# LOCK_LEASE_SECONDS  the lease: 30 by default, at least 10
# LOCK_WAIT_SECONDS   how long to wait for the lock: 30 by default, at most 3600
# LOCK_TLS_CA, LOCK_TLS_CERT, LOCK_TLS_KEY  the certificates for https, as for lockc
#
# Exits with 1 if it does not get the lock. The command gets its fencing token in LOCK_TOKEN, and
# the script exits with the command's status.
#
# If the lock is broken, or not renewed for two thirds of the lease, the command and the processes
# that it started get SIGTERM, and SIGKILL a sixth of the lease later. A status of 0 becomes 75.
#
# It cannot stop processes of another user (sudo), work handed to a daemon or another machine, what
# the command leaves running when it exits by itself, or anything while the watchdog below is
# paused, starved of CPU or killed, as by a SIGKILL to the script's process group. Against those,
# have the resource check the token.
#
# If no server answers, it can overrun its time limit: it tries each server three times, for 3 s.
#
# Variables begin with `_`, so that they do not overwrite the command's environment.
set -eu

fail() {
    printf 'lock.sh: %s\n' "$1" >&2
    exit "${2:-1}"
}

# Sets _now, in seconds. Both clocks count a suspend, but only the second can be set back. What
# keeps the deadline starts few processes, as that is slow on an overloaded machine.
clock() {
    if [ -r /proc/uptime ]; then IFS=. read -r _now _ </proc/uptime; else _now=$(date +%s); fi
}

is_before() {
    clock
    [ "$_now" -lt "$1" ]
}

# request URL SECONDS [CURL OPTION...] sets _sent, _code and _reply. Fails if it should be retried.
request() {
    clock
    _sent=$_now _target=$1
    shift
    case $_target in https:*)
        set -- "$@" ${LOCK_TLS_CA:+--cacert "$LOCK_TLS_CA"} ${LOCK_TLS_KEY:+--key "$LOCK_TLS_KEY"}
        set -- "$@" ${LOCK_TLS_CERT:+--cert "$LOCK_TLS_CERT"}
        ;;
    esac
    # The session is a secret, and `ps` shows arguments to every user.
    _reply=$(echo "header = \"Lock-Session: $_session\"" |
        curl -gsS -K - -w ' %{http_code}' -m "$@" "$_target" 2>&1) || _reply="${_reply% 000} 000"
    _code=${_reply##* }
    case $_code in 000 | 408 | 429 | 5??) return 1 ;; esac
}

next_server() {
    _urls="${_urls#* }${_urls%% *} "
}

# try_each PATH [CURL OPTION...] tries each server once, starting with the last one that replied.
try_each() {
    _path=$1 _causes=''
    shift
    for _url in $_urls; do
        if request "$_url$_path" 3 "$@"; then return 0; fi
        _causes="$_causes
$_url: ${_reply% 000}"
        next_server
    done
    return 1
}

# The same for three rounds. Exits unless the request succeeds.
ask() {
    for _round in 1 2 3; do
        if try_each "$@"; then
            case $_code in 2??) return 0 ;; *) fail "$_reply" ;; esac
        fi
        sleep 1
    done
    fail "no server responded:$_causes"
}

# Prints a number or a secret of the reply.
field() {
    printf '%s\n' "$_reply" | sed -n "s/.*\"$1\": *\"*\([^\",} ]*\).*/\1/p"
}

reply_has_token() {
    case $_reply in *'"tokens"'*[!0-9]"$LOCK_TOKEN"[!0-9]*) ;; *) return 1 ;; esac
}

# The same until _until, but at least once. Fails if no server has replied by then.
insist() {
    until try_each "$@"; do
        is_before "$_until" || return 1
        sleep 1
    done
}

open_session() {
    ask /v1/sessions -d "lease=${_lease}s"
    _session=$(field session)
}

# A silent server looks like a long wait, so each request is cut short and repeated at the next
# server. The session keeps its place in the queue, unless it is silent for 10 s.
acquire() {
    clock
    _end=$((_now + _patience))
    while [ "$_now" -lt "$_end" ]; do
        _wait=$((_end - _now))
        if request "${_urls%% *}/v1/locks/acquire" 5 -d "wait=${_wait}s" "$@"; then
            case $_code in 200) return 0 ;; 410) open_session ;; *) fail "$_reply" ;; esac
        else
            sleep 1
            next_server
            try_each /v1/sessions/renew -X POST || :
        fi
        clock
    done
    ask /v1/locks/acquire "$@"
}

# Prints "PID STATE PARENT" for each process, and "PID" for those with _mark in their environment.
processes() {
    if [ -r /proc/self/status ]; then
        cat /proc/[0-9]*/status |
            LC_ALL=C awk '/^State:/ { s = $2 } /^Pid:/ { pid = $2 } /^PPid:/ { print pid, s, $2 }'
        grep -l "$_mark" /proc/[0-9]*/environ | cut -d/ -f3
    else
        ps -A -o pid= -o state= -o ppid=
        ps axeww | LC_ALL=C awk "/${_mark%=*}[=]/ { print \$1 }"
    fi 2>/dev/null
}

# Updates _job, the command's live processes: descendants, and orphans by their mark. Fails if there
# are none. A process group would be simpler, but sh cannot make one without a terminal, and with
# one it would take the terminal from the rest of a pipeline.
find_job() {
    _job=$(processes | awk -v known="$_job" '
        BEGIN { split(known, pids); for (i in pids) job[pids[i]] }
        NF == 1 { job[$1] }
        NF > 2 && $2 !~ /^Z/ { parent[$1] = $3 }
        END {
            do {
                grew = 0
                for (pid in parent) if (!(pid in job) && (parent[pid] in job)) grew = job[pid] = 1
            } while (grew)
            for (pid in job) if (pid in parent) printf "%s ", pid
        }')
    [ "$_job" ]
}

# Signals the processes that were found last. Fails if none is left.
signal_found() {
    _none=1
    for _pid in $_job; do kill -s "$1" "$_pid" 2>/dev/null && _none=0; done
    return "$_none"
}

signal_job() {
    find_job && signal_found "$1"
}

# Renews the lease at one server until the watchdog is gone. Prints "lost", or when each successful
# renewal was sent: the lease runs from then, however late the reply is. It renews every 2 s
# whatever the lease, because a pair that has lost its state grants the lock again after 5 s.
renew_at() {
    _due=$((_sent + 2))
    while sleep 1 && echo; do
        if ! is_before "$_due" && request "$1/v1/sessions/renew" $((_lease / 3)) -X POST; then
            case $_reply in
                *'"tokens"'*' 200')
                    if reply_has_token; then echo "$_sent"; else echo lost; fi
                    _due=$((_sent + 2))
                    ;;
                *' 410') echo lost ;;
            esac
        fi
    done
}

# Prints what all renewals report, and an empty line each second. No server delays another.
events() {
    for _url in $_urls; do renew_at "$_url" & done
    while sleep 1 && echo; do :; done &
}

# Reads events until the job has ended, or stops the job in time. It never waits for the network.
watchdog() {
    while read -r _event && [ "$_event" != lost ]; do
        kill -0 "$_command" || find_job || return 0
        if [ "${_event:-0}" -gt "$_sent" ]; then _sent=$_event; fi
        is_before $((_sent + _stop_after)) || break
    done
    trap '' USR1
    # After a pause, the grace may be over already.
    clock
    _until=$((_now + _lease / 6)) _latest=$((_sent + _lease * 5 / 6))
    [ "$_until" -le "$_latest" ] || _until=$_latest
    signal_job TERM
    while is_before "$_until" && signal_found 0; do sleep 1; done
    # A stopped process cannot start another between the search and the kill.
    signal_found STOP
    while signal_job STOP && signal_job KILL; do sleep 1; done
    return 75
}

# Signals to the whole process group, such as Ctrl-C and Ctrl-Z, must not end the protection.
shield() {
    trap '' HUP INT QUIT TERM TSTP TTIN TTOU
    exec 2>/dev/null
}

# Like `wait`, but continues after a signal.
wait_for() {
    _before='' _result=127
    while [ "$_signals" != "$_before" ]; do
        _before=$_signals
        wait "$1"
        _waited=$?
        # A shell may forget a status once it has reported it.
        [ "$_waited" = 127 ] || _result=$_waited
    done
    return "$_result"
}

[ $# -gt 0 ] || fail 'usage: lock.sh NAME COMMAND [ARGUMENT...]' 2
_urls='' _session='' _job='' _signals=0 _until=0 _lease=${LOCK_LEASE_SECONDS:-30}
_patience=${LOCK_WAIT_SECONDS:-30}
for _url in $(printf %s "${LOCK_URLS-}" | tr , ' '); do _urls="$_urls${_url%/} "; done
[ "$_urls" ] || fail 'LOCK_URLS must list the URLs of the servers' 2
case $_lease in
    *[!0-9]* | 0* | ?) fail "LOCK_LEASE_SECONDS must be a whole number from 10, not $_lease" 2 ;;
esac
case $_patience in
    *[!0-9]* | 0?*) fail "LOCK_WAIT_SECONDS must be a whole number, not $_patience" 2 ;;
esac
case $_urls in *https:*)
    for _file in "CA=${LOCK_TLS_CA-}" "CERT=${LOCK_TLS_CERT-}" "KEY=${LOCK_TLS_KEY-}"; do
        [ -z "${_file#*=}" ] || [ -r "${_file#*=}" ] || fail "cannot read LOCK_TLS_$_file" 2
    done
    ;;
esac
_stop_after=$((_lease * 2 / 3))
for _tool in curl awk; do command -v "$_tool" >/dev/null || fail "$_tool is not installed"; done

trap 'exit 143' HUP INT QUIT TERM
open_session
trap 'insist /v1/sessions -X DELETE || :' EXIT
acquire --data-urlencode "name=$1"
shift
LOCK_TOKEN=$(field token)
[ "$LOCK_TOKEN" ] || fail "expected a token, got $_reply"
export LOCK_TOKEN
# The grant may be old by now, so the deadline counts from a renewal.
ask /v1/sessions/renew -X POST
if ! reply_has_token || ! is_before $((_sent + _stop_after)); then
    fail 'the lock was lost before the command started'
fi

set +e
_mark="UNDER_LOCK_$$_$LOCK_TOKEN=1"
trap '_signals=1' HUP INT QUIT TERM
# sh gives a background command /dev/null as stdin, so ours is passed on by another descriptor.
(exec 7<&0) 2>/dev/null || exec </dev/null
{ (export "${_mark?}" && exec "$@") <&7 7<&- & } 7<&0
_command=$! _job=$!
# A writer before us in a pipeline must notice when the command stops reading.
exec </dev/null >/dev/null
(shield && events) | (shield && watchdog) &
_watchdog=$!
trap '_signals=$((_signals + 1)); signal_job TERM' HUP INT QUIT TERM
[ "$_signals" = 0 ] || signal_job TERM

# Without stderr, or the shell would report each process that a signal has ended.
{
    wait_for "$_command"
    _status=$?
    # After a signal, the lock is held until the last process of the job has exited.
    [ "$_signals" != 0 ] || kill -s USR1 "$_watchdog"
    wait_for "$_watchdog"
} 2>/dev/null
[ $? != 75 ] || fail 'the lock was lost, so the command was stopped' $((_status ? _status : 75))
# The last renewal and the release are retried through a failover, but not for a long lease.
trap '_until=0' HUP INT QUIT TERM
clock
_until=$((_now + (_lease < 30 ? _lease : 30)))
if insist /v1/sessions/renew -X POST && ! reply_has_token; then
    fail 'the lock was lost before the command ended' $((_status ? _status : 75))
fi
exit "$_status"
