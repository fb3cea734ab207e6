#!/bin/sh
# How the manual of 0.6.0 puts records back. Users have copied it, so it must keep working.
jq -r '.locks[] | .name as $name | .holders[] | select(.retained_seconds)
  | . + ($name | capture("^(?<job>.+?)/[.]once/(?<key>.+)"; "p")
                 // capture("^(?<job>.+)/[.]once-per/(?<period>[0-9]+)s/(?<at>[0-9]+)$"; "p"))
  | ([.retained_seconds, (.period // 1 | tonumber)] | max) as $seconds
  | (if .value == "remember=forever" then "forever" else $seconds end) as $time
  | (if .key then ["--once=\(.key)"] else ["--once-per=\(.period)", "--at=@\(.at)"] end) as $once
  | (if .job | startswith("-") then ["--", .job] else [.job, "--"] end) as $job
  | @sh "lockc run \($once) --remember \($time) \($job) true"
' locks.json > records.sh && sh -e records.sh
