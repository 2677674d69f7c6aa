# A conversion that knows the cluster refuses each of these services although it is deployed.
x-corpus:
  deployedBy: [0.5/edit, 0.6/edit, 0.7/edit]
  cluster:
    nodes: [{name: a, architecture: arm64}, {name: edge, architecture: arm64, guest: true}]
    runtimeClasses: []
    noGuests: the namespace has not opted in
    peerPort: 7443
    gateway: true
    ports: {8080/TCP: blog/web-public}
  refusals:
    - there is no node gone
    - no node has the architecture amd64
    - no node lists the address 198.51.100.1
    - there is no RuntimeClass runsc
    - the namespace has not opted in
    - 8080/TCP is taken
    - the peers listen on 7443/TCP
    - ingress controller serves 80/TCP
services:
  seed: {image: app, x-shoal: {job: true}}
  app: {image: app, volumes: ["/srv/data:/data"], ports: ["198.51.100.1:81:81"]}
  pinned: {image: app, platform: linux/amd64, runtime: runsc, x-shoal: {host: gone}}
  till: {image: app, ports: ["8080:80", "7443:443", "80:81"], x-shoal: {host: edge}}
