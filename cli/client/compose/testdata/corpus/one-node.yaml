# A conversion that knows the cluster pins these services, and gives them a runtime.
x-corpus:
  cluster: {nodes: [{name: a, architecture: amd64, addresses: [192.0.2.1]}], runtimeClasses: [nvidia]}
  warnings: [only the node a has the address, keeps the default runtime]
services:
  seed: {image: app, volumes: ["/srv/data:/data"], x-shoal: {job: true}}
  app: {image: app, volumes: ["/srv/data:/data"]}
  dns: {image: app, ports: ["192.0.2.1:5353:53/udp"]}
  model: {image: app, gpus: [{driver: nvidia, count: 1, capabilities: [gpu], options: {a: b}}, {device_ids: ["1"]}]}
  trainer:
    image: app
    deploy:
      resources:
        reservations: {devices: [{driver: nvidia, count: 1, capabilities: [gpu], options: {a: b}}, {device_ids: ["1"], capabilities: [gpu]}]}
