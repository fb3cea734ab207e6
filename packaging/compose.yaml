# A cluster of three on one machine, for development:
#
#   docker compose --file packaging/compose.yaml up --build --wait
#   docker compose --file packaging/compose.yaml exec lockd-1 lockc status
#
# There is no TLS, so whoever reaches the containers can take and break locks. No port is published.
# Give clients on the same network the LOCK_SERVERS below.
name: lockservice

x-member: &member
  image: lockservice
  pull_policy: never
  command: [member, --bootstrap]
  restart: unless-stopped
  stop_grace_period: 40s # for LOCK_DRAIN_TIMEOUT and the handover
  read_only: true
  cap_drop: [ALL]
  mem_limit: 512m # lockd refuses locks before it needs more

x-environment: &environment
  LOCK_SERVERS: lockd-1:5100,lockd-2:5100,lockd-3:5100
  LOCK_TLS: "off"
  LOCK_DRAIN_TIMEOUT: 25s

# Each member is a service with a name and a volume of its own, so do not scale them.
services:
  lockd-1:
    <<: *member
    build: { context: .., dockerfile: packaging/Containerfile }
    environment: { <<: *environment, LOCK_ADVERTISE: "lockd-1:5100" }
    volumes: ["data-1:/var/lib/lockd"]
  lockd-2:
    <<: *member
    environment: { <<: *environment, LOCK_ADVERTISE: "lockd-2:5100" }
    volumes: ["data-2:/var/lib/lockd"]
  lockd-3:
    <<: *member
    environment: { <<: *environment, LOCK_ADVERTISE: "lockd-3:5100" }
    volumes: ["data-3:/var/lib/lockd"]

volumes:
  data-1:
  data-2:
  data-3:
