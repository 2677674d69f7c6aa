package cli

// details holds each command's long description and examples, for `--help` and the man pages. A line that begins with a tab is an
// example command line.
var details = map[string]string{
	"join": `
Without an address, creates a cluster on a new host and resumes on a host that already has a peer. Runs until it is stopped; the systemd unit peer.service runs it as a service.

	peer join
	peer join 192.168.77.10 --token 9tzbuy.c2u22bapomewp4hl.crdh3olsu5sxrkjrdbqhyx7xmwp7cnoi
	peer join --config /etc/shoal/peer.yaml`,
	"leave": `
Drains the node, and then moves its volume replicas and shard replicas to other peers.
The peer then exits, and its data directory can join a cluster again.
It refuses if a shard would lose quorum, or if a volume's data is only on this host. If it fails or is interrupted, the peer stays in service.

	peer leave --dry-run
	peer leave`,
	"recover": `
A shard without quorum accepts no writes until its peers return. Start those peers if you can: then nothing is lost.
After a recovery the shard continues from the replica on this host, and writes that this replica never received are lost.
Recover each shard on one host only: the one that the report names.

	peer recover
	peer recover --yes
	peer recover --yes 0 3
	peer recover --empty 5`,
	"rotate": `
The new key is in use on every peer before the old key expires. Certificates and tokens signed by the old key stay valid for some days, or until --finish.

	peer rotate
	peer rotate ca
	peer rotate ca --finish`,
	"revoke": `
Revoking a full peer rotates every key that it knows. Without a terminal and without --yes, the command only shows its plan.

	peer revoke peer-3
	peer revoke peer-3 --yes
	peer revoke user/anna`,
	"set-trust": `
	peer set-trust peer-3 guest
	peer set-trust edge-1 full --yes`,
	"audit": `
	peer audit
	peer audit --failed`,
	"migrate": `
	peer migrate check --kubeconfig k3s.yaml`,
	"migrate check": `
Lists the cluster's objects, and has a temporary Shoal API server in this process admit them. Needs no peer and no root.
The exit status is 1 if an object will not run, or if something could not be listed.

	peer migrate check --kubeconfig k3s.yaml
	peer migrate check --context homelab -n media -o json`,
	"upgrade": `
Each host waits until the cluster can tolerate its restart, installs the new binary, and rolls back if the new version does not become healthy. After an interruption, run the same command again.

	peer upgrade --check
	./peer upgrade
	peer upgrade shoal_VERSION_amd64.deb shoal_VERSION_arm64.deb`,
	"token": `
	peer token create
	peer token list`,
	"token create": `
	peer token create
	peer token create --guest
	peer token create --ttl 1h --description "for the new rack"`,
	"token list": `
	peer token list`,
	"token delete": `
	peer token delete 9tzbuy`,
	"kubeconfig": `
	peer kubeconfig -o admin.conf
	peer kubeconfig --user anna --group devs -o anna.conf
	peer kubeconfig --revoke anna`,
	"image": `
	peer image push app:1
	peer image import app.tar
	peer image list`,
	"image import": `
	peer image import app.tar
	peer image import web.tar db.tar
	peer image import -`,
	"image list": `
	peer image list`,
	"fix-firewall": `
Shows the exceptions for ufw, firewalld, iptables, nftables and Docker, asks for confirmation, and saves the consent. Published ports then bypass
the firewall.

	sudo peer fix-firewall
	sudo peer fix-firewall --undo`,
	"uninstall": `
Lists what will be removed and asks for confirmation.

	peer uninstall --dry-run
	peer uninstall
	peer uninstall --yes
	peer uninstall --keep-data`,
	"version": `
	peer version
	peer version -o json`,
	"sim": `
Needs no root and changes nothing on this machine.

	peer sim list
	peer sim run node_dies`,
	"sim live": `
It reads the cluster, and simulates on this machine. Nothing is touched.

	peer sim --live drain peer-2
	peer sim --live lose zone b -o json`,
	"sim run": `
	peer sim run node_dies --report out.html
	peer sim run --random --seed 7 --peers 9 --for 10m`,
	"sim list": `
	peer sim list`,
	"sim soak": `
	peer sim soak --for 2h`,
	"sim show": `
	peer sim show node_dies > mine.txt`,
	"sim faults": `
	peer sim faults`,
	"lab": `
	peer lab
	peer lab --no-demo
	peer lab --peers 5 --once`,
	"bench": `
	peer bench --only pod,deployment`,
}
