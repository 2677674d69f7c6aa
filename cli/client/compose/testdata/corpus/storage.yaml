# Every kind of mount. Several single writers here had a rolling update.
x-corpus:
  cluster:
    nodes: [{name: a, architecture: amd64}, {name: b, architecture: amd64}]
    claims: [{metadata: {name: shared}, spec: {accessModes: [ReadWriteMany]}}, {metadata: {name: old}}]
    secrets: {given: [given]}
  restarts: {web: its tmpfs is now new at each start, replicas: ./cache is now a claim}
  newClaims: [path ./cache]
  losses: [/cache]
  files: {html/index.html: page, cache/seed: "1", themes/a.css: css, site/a.html: page, app.conf: conf, settings.json: "{}", .env: KEY=1}
x-shoal: {volumes: {class: local, size: 1Gi}}
services:
  seed: {image: app, volumes: ["rows:/rows", /scratch], x-shoal: {job: true}}
  db: {image: database, volumes: [{type: volume, source: rows, target: /rows, volume: {nocopy: true, subpath: db, labels: {a: b}}}]}
  nfs: {image: app, volumes: ["nas:/nas"]}
  many: {image: app, volumes: ["shared:/shared"]}
  device: {image: app, privileged: true, volumes: ["/dev/ttyUSB0:/dev/ttyUSB0", "old:/old:ro"]}
  reader:
    image: app
    container_name: api
    environment: {APP_URL: "http://api:8080/"}
    healthcheck: {test: "wget -qO- $$APP_URL"}
    volumes: ["assets:/assets:ro"]
  web:
    image: app
    shm_size: 128m
    tmpfs: ["/run:size=16m"]
    volumes:
      - ./html:/html
      - ./uploads:/uploads
      - ./settings.json:/settings.json
      - ./site:/site:ro
      - {type: bind, source: ./app.conf, target: /app.conf, read_only: true, consistency: cached, bind: {create_host_path: true, selinux: z}}
      - {type: bind, source: /srv/media, target: /media, bind: {propagation: rslave, recursive: disabled}}
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1000000, mode: 0o777}}
      - {type: image, source: tools, target: /tools, image: {subpath: bin}}
      - /var/run/docker.sock:/var/run/docker.sock
    secrets: [{source: file, target: key, mode: 0o400, uid: "1", gid: "1"}, variable, given]
    configs: [{source: file, target: /c, mode: 0o444, uid: "1", gid: "1"}, variable, text, given]
    x-shoal: {host: a, data: [/uploads], socket: drop}
  replicas: {image: app, scale: 2, volumes: ["./cache:/cache", "./themes:/themes"], x-shoal: {sync: [/themes]}}
volumes:
  rows: {labels: {a: b}, x-shoal: {class: replicated, size: 2Gi}}
  assets: {name: assets, driver: local, x-shoal: {backup: false}}
  nas: {driver_opts: {type: nfs, o: "addr=192.0.2.9,rw", device: ":/export"}}
  shared: {external: true}
  old: {external: {name: old}}
secrets:
  file: {file: app.conf, name: file, labels: {a: b}}
  variable: {environment: KEY}
  given: {external: {name: given}}
configs:
  file: {file: app.conf, name: file, labels: {a: b}}
  variable: {environment: KEY}
  text: {content: hello}
  given: {external: {name: given}}
