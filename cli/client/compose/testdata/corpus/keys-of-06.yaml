# The keys that version 0.6 added.
x-corpus:
  deployedBy: [0.6/admin, 0.6/edit, 0.7/admin, 0.7/edit]
  restarts: {dump: /scratch is now a claim, web: it shares a volume with a service whose mounts have changed}
  newClaims: [service dump at /scratch]
  cluster: {nodes: [{name: a, architecture: amd64}]}
x-shoal: {cluster: production, refuse_older_commit: true}
services:
  seed: {image: app, x-shoal: {job: true}}
  web:
    image: app
    extra_hosts: ["host.docker.internal:host-gateway"]
    volumes: ["uploads:/uploads"]
    x-shoal: {url: "https://shop.example.com", sticky: true, rolling: true, basic_auth: {user: anna, password: secret}}
  dump:
    image: app
    environment: {TZ: Europe/Berlin}
    volumes: ["uploads:/uploads:ro", /scratch]
    depends_on: {seed: {condition: service_completed_successfully}}
    x-shoal: {schedule: "0 3 * * *"}
  worker: {image: app, x-shoal: {rolling: false}}
networks: {default: {external: true, name: backend, x-shoal: {projects: [infra]}}}
volumes: {uploads: {}}
