# A missing directory became a claim that gets no local files.
name: shop
x-corpus: {deployedBy: [0.3/admin]}
services: {web: {image: a, volumes: ["./html:/html"]}}
