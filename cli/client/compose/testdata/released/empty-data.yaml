# A missing directory became a claim that gets no local files.
name: shop
x-corpus: {deployedBy: [0.3/admin]}
services: {db: {image: a, volumes: ["./data:/data"]}}
