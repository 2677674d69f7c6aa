# The forms of x-shoal.url that version 0.7 added.
x-corpus:
  deployedBy: [0.7/admin, 0.7/edit]
services:
  seed: {image: app, x-shoal: {job: true}}
  web: {image: app, x-shoal: {url: [example.com, www.example.com, auto], redirect: true}}
