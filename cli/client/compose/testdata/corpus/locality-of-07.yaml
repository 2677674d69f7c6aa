# The keys for locality that version 0.7 added.
x-corpus:
  deployedBy: [0.7/admin, 0.7/edit]
services:
  seed: {image: app, x-shoal: {job: true}}
  web: {image: app, scale: 3, x-shoal: {prefer_same_node: true}}
  worker: {image: app, x-shoal: {follow_data: false}}
