package cli

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"shoal/peer/pki/kube"
	"shoal/peer/wire/adminapi"
	"shoal/sim"
)

// completionTimeout bounds how long shell completion waits for the peer.
const completionTimeout = 3 * time.Second

// completer finds the values of the host commands' arguments.
type completer struct{ root *grammar }

// Complete implements client.Root.
func (g *grammar) Complete(path string, command *cobra.Command, before []string, typed string) (values []string, files bool) {
	c := completer{g}
	switch path {
	case "join":
		return c.peers(), false
	case "recover":
		return c.shards(), false
	case "explain-placement":
		if len(before) == 0 {
			namespace, _ := command.Flags().GetString("namespace")
			return c.pods(namespace, typed), false
		}
	case "token delete":
		return c.tokens(), false
	case "sim show", "sim run":
		return sim.Builtin(), path == "sim run"
	case "image import":
		return nil, true
	}
	return nil, false
}

// status returns the local peer's status. Completion cannot show errors, so any failure yields an empty status and no candidates.
func (c completer) status() *adminapi.Status {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	status, err := c.root.local().Status(ctx)
	if err != nil {
		return &adminapi.Status{}
	}
	return status
}

func (c completer) peers() (addresses []string) {
	for _, peer := range c.status().Peers {
		addresses = append(addresses, peer.Address+"\t"+peer.Name)
	}
	return addresses
}

func (c completer) shards() (numbers []string) {
	for _, shard := range c.status().Shards {
		state := "has quorum"
		if shard.Lost {
			state = "has lost quorum"
		}
		numbers = append(numbers, strconv.FormatUint(shard.Shard, 10)+"\t"+state)
	}
	return numbers
}

func (c completer) tokens() (ids []string) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	list, err := c.root.Token.list(ctx, c.root)
	if err != nil {
		return nil
	}
	for i := range list.Items {
		if record, err := kube.ReadToken(&list.Items[i]); err == nil {
			ids = append(ids, record.ID+"\t"+record.Description)
		}
	}
	return ids
}

// pods lists the pods of a namespace. If typed has the form NAMESPACE/POD, its namespace is used instead.
func (c completer) pods(namespace, typed string) (names []string) {
	prefix := ""
	if space, _, both := strings.Cut(typed, "/"); both {
		namespace, prefix = space, space+"/"
	}
	config, err := c.root.restConfig("")
	if err != nil {
		return nil
	}
	client, err := corev1.NewForConfig(config)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	if namespace == "" {
		namespace = metav1.NamespaceDefault
	}
	list, err := client.Pods(namespace).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil
	}
	for i := range list.Items {
		names = append(names, prefix+list.Items[i].Name)
	}
	return names
}
