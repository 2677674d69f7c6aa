# A service that is not restarted became a Job.
name: shop
x-corpus: {deployedBy: [0.3/admin]}
services: {seed: {image: a, restart: "no"}}
