# The keys of a service's process, with those that are ignored.
x-corpus:
  cluster: {nodes: [{name: a, architecture: amd64}], runtimeClasses: [nvidia, runsc]}
  restarts: {replicas: its limit of restarts now applies}
  files:
    app.env: FROM_FILE=1
    app.labels: from.file=1
    base.yaml: "services: {base: {image: app, stop_grace_period: 20s}}"
    more.yaml: "services: {seed: {image: app, x-shoal: {job: true}}}"
    token: secret
version: "3"
name: process
include: [more.yaml]
secrets: {token: {file: token}}
services:
  app:
    extends: {file: base.yaml, service: base}
    entrypoint: [/bin/run]
    command: [serve, $$HOME]
    working_dir: /srv
    environment: {A: "1", "Logging:Level": debug}
    env_file: [{path: app.env, required: true, format: raw}]
    labels: {team: shop}
    label_file: [app.labels]
    annotations: {owner: shop}
    user: "1000:1000"
    group_add: ["20"]
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    security_opt: [no-new-privileges]
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nofile: {soft: 1024, hard: 2048}}
    read_only: true
    init: true
    cgroup: private
    tty: true
    stdin_open: true
    stop_signal: SIGINT
    stop_grace_period: 15s
    restart: always
    runtime: runsc
    platform: linux/amd64
    cpus: 0.5
    mem_limit: 256m
    mem_reservation: 64m
    healthcheck: {test: [CMD, check], interval: 5s, timeout: 2s, retries: 4, start_interval: 2s, start_period: 1m}
    depends_on: {seed: {condition: service_completed_successfully, required: true, restart: true}}
  agent:
    image: app
    pull_policy: never
    privileged: true
    user: agent
    network_mode: host
    uts: host
    pid: host
    ipc: host
    cpu_period: 100000
    cpu_quota: 50000
    healthcheck: {disable: true}
    deploy: {mode: global}
  debug: {image: app, profiles: [debug]}
  replicas:
    image: app
    scale: 2
    deploy:
      labels: {tier: web}
      resources: {limits: {cpus: "1", memory: 1g, pids: 100}, reservations: {cpus: "0.1", memory: 32m}}
      placement: {constraints: [node.labels.disk == ssd], max_replicas_per_node: 1, preferences: [{spread: node.labels.zone}]}
      restart_policy: {condition: on-failure, max_attempts: 2, delay: 1s, window: 1m}
      update_config: {order: start-first, parallelism: 2, monitor: 10s, failure_action: rollback, delay: 1s, max_failure_ratio: 0.1}
      rollback_config: {parallelism: 1}
  built:
    build:
      context: .
      dockerfile: Dockerfile
      target: final
      args: {VERSION: "1"}
      additional_contexts: {assets: .}
      cache_from: [type=local,src=cache]
      cache_to: [type=inline]
      extra_hosts: {mirror: 192.0.2.9}
      labels: {team: shop}
      network: host
      no_cache: true
      no_cache_filter: [final]
      platforms: [linux/amd64]
      pull: true
      secrets: [{source: token, target: token, uid: "1", gid: "1", mode: 0o400}]
      shm_size: 64m
      ssh: {default: }
      isolation: default
      provenance: true
      sbom: true
      tags: [built:1]
      ulimits: {nofile: 1024}
  ignored:
    build: {dockerfile_inline: FROM app}
    attach: true
    isolation: default
    userns_mode: host
    logging: {driver: json-file}
    develop: {watch: [{path: ., action: rebuild}]}
    domainname: example.com
    pull_refresh_after: 1h
    pids_limit: 100
    mem_swappiness: 1
    memswap_limit: 1g
    blkio_config: {weight: 100}
    cgroup_parent: shop
    cpu_count: 1
    cpu_percent: 50
    cpu_shares: 512
    cpuset: "0"
    oom_kill_disable: true
    oom_score_adj: 100
    storage_opt: {size: 1G}
