# The kinds of mounts that both releases had.
name: shop
x-corpus:
  deployedBy: [0.3/admin, 0.4/admin]
  cluster: {nodes: [{name: a, architecture: amd64}, {name: b, architecture: amd64}]}
  newClaims: [path ./cache, path ./html, path ./settings.json]
  losses: [/cache]
  files: {html/index.html: page, site/a.html: page, cache/seed: "1", app.conf: conf, settings.json: "{}"}
services:
  seed: {image: app, volumes: ["rows:/rows"], x-shoal: {job: true}}
  db: {image: database, environment: {PASSWORD: secret}, volumes: ["rows:/rows", /anonymous, "./data:/data", "./data/wal:/wal"]}
  nfs: {image: app, volumes: ["nas:/nas"]}
  web:
    image: app
    ports: ["8080:80"]
    volumes:
      - ./html:/html
      - ./uploads:/uploads
      - ./settings.json:/settings.json
      - ./site:/site:ro
      - ./app.conf:/app.conf:ro
      - /srv/media:/media
      - assets:/assets:ro
    x-shoal: {host: a, data: [/uploads]}
  replicas: {image: app, scale: 2, volumes: ["./cache:/cache"]}
volumes:
  rows: {x-shoal: {class: replicated, size: 2Gi}}
  assets: {}
  nas: {driver_opts: {type: nfs, o: "addr=192.0.2.9,rw", device: ":/export"}}
