# A writable file became a Secret.
name: shop
x-corpus: {deployedBy: [0.3/admin], newClaims: [path ./my.cnf], files: {my.cnf: ""}}
services: {db: {image: a, environment: {PUID: 911, PORT: 80}, volumes: ["./my.cnf:/my.cnf"]}}
