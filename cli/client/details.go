package client

import (
	"cmp"
	"strings"

	"github.com/alecthomas/kong"
)

// details are the long help texts of this package's commands, by path. Lines that begin with a tab are examples.
var details = map[string]string{
	"status": `
On a node it asks that node's peer; elsewhere it uses the API, and shows other users than administrators their own workloads.
Also works without quorum. Problems are listed at the end, each with its fix. Those of the cluster make the exit status 1;
those of applications do not. With -o json the exit status is 0 whenever the peer responds: read the field "problems".

	peer status
	peer status -o json`,
	"ui": `
Prints a single-use link and runs until it is stopped. The web UI acts as the user of your kubeconfig, through any reachable peer.

	peer ui
	peer ui --link`,
	"why": `
Follows the chain from the object to its first broken link, and names the object to fix. For a crash, prints the last log lines,
also if the pod is gone. Changes nothing.

	peer why web-976d9c577-cvdlt
	peer why https://shop.example.com/cart
	peer why -n shop svc/checkout
	peer why -n shop db-0 --placement
	peer why -n shop deployment/web --at 14:31`,
	"set": `
A change applies to all peers immediately. Except on a node, it needs an administrator's kubeconfig.

	peer set
	peer set voters
	peer set voters 5
	peer set replace-after=5m
	peer set api-address 192.168.1.50
	peer set dns "$(cat dns.yaml)"
	peer set acme-ca "$(cat ca.pem)"`,
	"backup": `
Without a subcommand it lists the scheduled backups. Except on a node, it needs an administrator's kubeconfig.
To turn backups on, generate a key, and set its public key and a location. Keep the key outside the cluster: a check and a restore need it.

	peer backup key backup.key
	peer set backup-key age1…
	peer set backup-to /mnt/backups
	peer backup create --wait
	peer backup list
	peer backup check --key-file backup.key
	peer backup restore-volume shop/data --key-file backup.key
	peer backup create cluster.backup --passphrase-file passphrase.txt`,
	"backup list": `
For a bucket, set $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY.

	peer backup list
	peer backup list /mnt/backups -o json
	peer backup list 's3://backups/shoal?endpoint=https://s3.example.com'`,
	"backup create": `
A backup holds every Secret and the cluster's keys. A file has no volumes or images, and needs --passphrase-file or --allow unencrypted.

	peer backup create --wait
	peer backup create cluster.backup --passphrase-file passphrase.txt`,
	"backup check": `
A peer reads the backup, and holds the key in memory meanwhile. With a location, a node's binary reads it itself and needs no cluster.

	peer backup check --key-file backup.key
	peer backup check /mnt/backups --key-file backup.key --at 2d
	peer backup check cluster.backup --passphrase-file passphrase.txt`,
	"backup list-volumes": `
	peer backup list-volumes --key-file backup.key --of shop/data`,
	"backup restore-volume": `
No pod may use a volume whose data is replaced. Before you restore the volumes of a lost node, delete that node.

	peer backup restore-volume shop/data --key-file backup.key
	peer backup restore-volume shop/data /mnt/backups --key-file backup.key --at 2h --yes
	peer backup restore-volume --node peer-2 --key-file backup.key --yes`,
	"backup key": `
	peer backup key backup.key`,
	"volume": `
A claim gets a local volume on one node, or with storageClassName: replicated a volume with replicas on two nodes. Except on a node, the
 commands need an administrator's kubeconfig.

	peer volume list
	peer volume export default/data-postgres-0 postgres.tar.zst`,
	"volume list": `
	peer volume list
	peer volume list --type all -o json`,
	"volume export": `
Scale the claim's workload to zero first. No pod starts on the volume until the export ends. Only root keeps the owners in a directory.

	peer volume export shop/db db.tar.gz
	peer volume export shop/uploads ./uploads
	peer volume export ./uploads`,
	"volume import": `
Scale the claim's workload to zero first. No pod starts on the volume until the import ends. The old files stay until the new ones are complete.

	peer volume import shop/db db.tar.gz --replace
	peer volume import ./uploads --replace
	peer volume import shop/uploads ./uploads --owner 33:33 --node peer-2`,
	"volume reset": `
The claim's pods then start without their data. To get the data back, mount its disk or use peer backup restore-volume instead.

	peer volume reset shop/db --yes`,
	"explain-placement": `
	peer explain-placement web-976d9c577-cvdlt
	peer explain-placement kube-system/metrics-server-7d9c
	peer explain-placement pod/db-0 -n shop`,
	"volume scrub": `
	peer volume scrub default/data-postgres-0`,
	"volume accept": `
The volume continues from a stale replica, without the newer writes. Start the nodes of the in-sync replicas instead, if you can.

	peer volume accept default/data-postgres-0
	peer volume accept default/data-postgres-0 --node peer-2 --yes`,
	"volume migrate": `
Without --restart, stop the claims' pods first. The source is kept until the copy is verified. After an interruption, run the same command again.

	peer volume migrate default/data-postgres-0 --class replicated --yes
	peer volume migrate default/data-postgres-0 --class local --node peer-2 --yes
	peer volume migrate shop/rows shop/wal --node peer-2 --restart --yes`,
	"volume passphrase": `
	peer volume passphrase default/data-postgres-0 --passphrase-file new-passphrase.txt`,
	"volume delete": `
	peer volume delete pvc-5f0c0e0b-6a53-4a0e-9d1f-0b6f2f6f7c41`,
	"help": `
Words that name no command and no topic are searched for in the manual.

	peer help topics
	peer help tutorial-app
	peer help node-maintenance remove-a-failed-node
	peer help wildcard certificate
	peer help backup create`,
	"alerts": `
Without a subcommand, lists the current problems on a terminal, and prints the Prometheus rules if the output is redirected.

	peer alerts list
	peer alerts silence node/peer-2 --for 2h`,
	"alerts list": `
	peer alerts list
	peer alerts list -o json`,
	"alerts rules": `
	peer alerts rules > shoal-alerts.yaml`,
	"alerts dashboard": `
	peer alerts dashboard > shoal-dashboard.json`,
	"alerts silence": `
Silenced problems stay in the list. Silencing a cause also silences its effects.

	peer alerts silence node/peer-2 --for 2h --comment "new disk"
	peer alerts silence -n staging --for 7d
	peer alerts silence --alert ShoalJobFailed -n shop`,
	"alerts silences": `
	peer alerts silences`,
	"alerts unsilence": `
	peer alerts unsilence b7kq2x`,
}

// withDetails gives every command below a node what there is to say about it.
func withDetails(node *kong.Node, own map[string]string) {
	for _, command := range node.Children {
		path := strings.TrimPrefix(command.Path(), "peer ")
		command.Detail = strings.TrimPrefix(cmp.Or(command.Detail, own[path], details[path]), "\n")
		if strings.HasPrefix(command.Detail, "\t") {
			command.Detail = "For example:\n\n" + command.Detail
		}
		withDefaults(command)
		withDetails(command, own)
	}
}

// withDefaults adds each flag's default to its help. Kong prints a default only for flags without a placeholder.
func withDefaults(command *kong.Node) {
	for _, flag := range command.Flags {
		if flag.Default != "" && (flag.PlaceHolder != "" || flag.IsBool()) && !strings.Contains(flag.Help, "Default") {
			flag.Help += " Default: " + flag.Default + "."
		}
	}
}
