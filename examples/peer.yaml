# Flags of `peer join` by name, for --config. Everything is optional; what is
# given on the command line wins over this file, and an unknown name is refused.

# The node's name. Default: the host's name.
# name: web-1

# Join through any of these; without them the first start founds a cluster.
# Both lines may stay: once the host is a peer it resumes from its data folder.
# peer: [10.0.0.1, 10.0.0.2]
# token: abcdef.0123456789abcdef.abcdefghijklmnopqrstuvwxyz234567
# Or the name of a file that has it, and may go once the host is a peer.
# token-file: /etc/shoal/token

# Where the other peers reach this one. Default: the address of the default route.
# advertise: 10.0.0.3

data-dir: /var/lib/shoal
listen: 7443
log-level: info

# Pods that this host runs by itself.
# static-pods: /etc/shoal/pods

# How long pods may take to end when the host shuts down.
# shutdown-grace-period: 1m

# What pods may not use, and when they are evicted.
# system-reserved: {cpu: 250m, memory: 512Mi}
# eviction-hard: [memory.available<200Mi, nodefs.available<5%]

# zone: rack-a
# label:
#   disk: ssd
