package node

import (
	"context"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/peer/state/feed"
	"shoal/peer/wire/setting"
	"shoal/runtime/logarchive"
	"shoal/runtime/pods"
)

// openLogArchive returns nil on a simulated machine, whose containers write no logs.
func (g *base) openLogArchive() *logarchive.Archive {
	if g.cfg.Platform.Simulated() {
		return nil
	}
	config := logarchive.Config{
		Dir: filepath.Join(g.dir(), "log-archive"), Live: filepath.Join(g.dir(), "logs"), MaxFiles: pods.LogMaxFiles, Log: g.cfg.Log,
	}
	if live, _ := g.cfg.podLogs(); live != "" {
		config.Dir = logarchive.HostDir
		config.Live = live
	}
	return logarchive.Open(config)
}

// namespaceUID is empty if the UID is unknown.
func (g *base) namespaceUID(ctx context.Context, name string) string {
	kv, found, _, err := g.cfg.Host.Get(ctx, consensus.MetaShard, feed.Namespaces+name, consensus.Local)
	if err != nil || !found {
		return ""
	}
	namespace, err := feed.Decode(kv.Value, kv.Mod)
	if err != nil {
		return ""
	}
	return string(namespace.GetUID())
}

// PruneLogs deletes the archived logs of all pods except those in keep, for a host that is no longer trusted.
func (n *Node) PruneLogs(keep []*corev1.Pod) error {
	if n.logs == nil {
		return nil
	}
	var uids []string
	for _, pod := range keep {
		uids = append(uids, string(pod.UID))
	}
	return n.logs.Discard(uids)
}

// AppendAccessLog stores entries of the gateway's access logs, as logarchive.Archive.AppendAccess does.
func (n *Node) AppendAccessLog(route logarchive.Route, failed bool, entries []byte) {
	if n.logs != nil {
		n.logs.AppendAccess(route, failed, entries)
	}
}

// maintainLogs maintains the archive until ctx ends.
func (n *Node) maintainLogs(ctx context.Context) error {
	ticker := time.NewTicker(logarchive.MaintainEvery)
	defer ticker.Stop()
	for {
		reading, cancel := context.WithTimeout(ctx, time.Second)
		if limits, err := setting.Logs.Get(reading, n.cfg.Records); err == nil { // otherwise the archive keeps the last ones
			n.logs.SetLimits(n.logBudget(logarchive.Limits(limits)))
		}
		cancel()
		n.agent.IdentifyLogs(ctx)
		n.logs.Maintain(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}
