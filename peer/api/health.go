package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/server/healthz"
	"k8s.io/kubernetes/pkg/probe"
	"k8s.io/kubernetes/pkg/registry/core/componentstatus"

	"shoal/consensus"
)

// healthLimit is how long the store has for an answer, as etcd has for kube-apiserver.
const healthLimit = 2 * time.Second

// storeCheck is the name of the check that reads the store.
const storeCheck = "etcd"

// probeKey is read to see whether a shard answers. It need not exist.
const probeKey = "/shoal/health"

// addHealthChecks adds those that tools ask for by name, each with what stands here for the part of kube-apiserver that it is named after.
func (b *builder) addHealthChecks(kube *genericapiserver.GenericAPIServer, addresses healthz.HealthChecker) error {
	// A copy is enough: a peer without a majority serves what it can, and is not to be restarted for it. componentstatuses ask for one.
	checks := []healthz.HealthChecker{healthz.NamedCheck(storeCheck, func(r *http.Request) error {
		ctx, cancel := context.WithTimeout(r.Context(), healthLimit)
		defer cancel()
		_, _, _, err := b.config.Host.Get(ctx, consensus.MetaShard, probeKey, consensus.Local)
		return err
	})}
	checks = append(checks, healthz.NamedCheck("poststarthook/start-service-ip-repair-controllers", addresses.Check))
	// One informer does here what these do for kube-aggregator; the APIServices of what is served here are the meta leader's to write.
	known := b.aggregation.informers.Apiregistration().V1().APIServices().Informer().HasSynced
	for _, name := range []string{
		"poststarthook/start-kube-aggregator-informers", "poststarthook/apiservice-registration-controller",
		"poststarthook/apiservice-status-local-available-controller", "poststarthook/apiservice-status-remote-available-controller",
		"poststarthook/apiservice-openapi-controller", "poststarthook/kube-apiserver-autoregistration", "autoregister-completion",
	} {
		checks = append(checks, healthz.NamedCheck(name, func(*http.Request) error {
			if !known() {
				return errors.New("APIServices are not known yet")
			}
			return nil
		}))
	}
	return kube.AddHealthChecks(checks...)
}

// components are what componentstatuses name. The store is well with a majority in every shard; the leaders of the data shards are the scheduler,
// and that of the meta shard is the controller manager.
func components(host *consensus.Host) map[string]componentstatus.Server {
	var data []uint64
	for _, shard := range host.Shards() {
		if shard != consensus.MetaShard {
			data = append(data, shard)
		}
	}
	return map[string]componentstatus.Server{
		"etcd-0": ledShards{host, append([]uint64{consensus.MetaShard}, data...)}, "scheduler": ledShards{host, data},
		"controller-manager": ledShards{host, []uint64{consensus.MetaShard}},
	}
}

// ledShards is well while each has a leader that a majority follows.
type ledShards struct {
	host   *consensus.Host
	shards []uint64
}

// DoServerCheck implements componentstatus.Server.
func (l ledShards) DoServerCheck() (probe.Result, string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), healthLimit)
	defer cancel()
	for _, shard := range l.shards {
		if _, _, _, err := l.host.Get(ctx, shard, probeKey, consensus.Linearizable); err != nil {
			return probe.Failure, "", err
		}
	}
	return probe.Success, "ok", nil
}
