# A writable directory with files became a read-only copy.
name: shop
x-corpus: {deployedBy: [0.3/admin], newClaims: [path ./html], files: {html/index.html: "1"}}
services: {web: {image: a, volumes: ["./html:/html"]}}
