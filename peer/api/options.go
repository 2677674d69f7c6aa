package api

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubernetes/pkg/controlplane/apiserver/options"
	kubeoptions "k8s.io/kubernetes/pkg/kubeapiserver/options"
	"k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/kubernetes/plugin/pkg/admission/defaulttolerationseconds"
	"k8s.io/kubernetes/plugin/pkg/admission/noderestriction"
	"k8s.io/kubernetes/plugin/pkg/admission/priority"

	"shoal/peer/api/access"
	"shoal/peer/api/guestauth"
	"shoal/peer/api/loopback"
)

// newOptions fills in kube-apiserver's options. client reads service accounts, pods and Secrets to validate tokens. times records the
// durations of admission plugins.
func newOptions(ctx context.Context, config *Config, client kubernetes.Interface, times *admissionTimes,
	guests *guestauth.Guests) (options.CompletedOptions, error) {
	var none options.CompletedOptions
	o := options.NewOptions()
	o.GenericServerRunOptions.AdvertiseAddress = config.AdvertiseAddress.Addr().AsSlice()
	o.GenericServerRunOptions.ExternalHost = config.AdvertiseAddress.String()
	o.SecureServing.BindPort = 0 // the peer's one port serves the handler
	o.Etcd.EnableWatchCache = false
	o.Etcd.StorageConfig.CountMetricPollPeriod = 0 // an idle peer should not count every resource each minute
	o.Features.EnablePriorityAndFairness = false   // the builder creates its own; see fairness
	o.Features.EnableProfiling = config.Profiling
	o.Metrics = nil

	if err := authentication(o, config, client); err != nil {
		return none, err
	}
	if err := admissionPlugins(o.Admission, config, guests); err != nil {
		return none, err
	}
	o.Admission.GenericAdmission.Decorators = admission.Decorators{times}
	o.Authorization.Modes = []string{"Node", "RBAC"}

	completed, err := o.Complete(ctx, nil, nil)
	if err != nil {
		return none, fmt.Errorf("options: %w", err)
	}
	return completed, nil
}

func authentication(o *options.Options, config *Config, client kubernetes.Interface) error {
	accounts, err := access.NewAccountIssuer(config.AdvertiseAddress.String(), config.Keys, loopback.Tokens{Client: client})
	if err != nil {
		return err
	}
	o.ServiceAccountIssuer = accounts

	a := kubeoptions.NewBuiltInAuthenticationOptions().WithAnonymous().WithBootstrapToken().WithClientCert().WithRequestHeader().WithServiceAccounts()
	a.ClientCert.CAContentProvider = config.clientCA
	a.ServiceAccounts.Issuers = []string{access.Issuer}
	a.ServiceAccounts.ExternalPublicKeysGetter = accounts.Keys
	a.ServiceAccounts.OptionalTokenGetter = func(informers.SharedInformerFactory) serviceaccount.ServiceAccountTokenGetter {
		return accounts.Objects
	}
	o.Authentication = a
	return nil
}

func admissionPlugins(o *kubeoptions.AdmissionOptions, config *Config, guests *guestauth.Guests) error {
	o.GenericAdmission.EnablePlugins = []string{noderestriction.PluginName}
	o.GenericAdmission.Plugins.Register(access.GuardName, func(io.Reader) (admission.Interface, error) { return access.NewGuard(config.Access), nil })
	o.GenericAdmission.Plugins.Register(externalAddressesName, func(io.Reader) (admission.Interface, error) {
		return newExternalAddresses(config), nil
	})
	o.GenericAdmission.Plugins.Register(podGroupsName, func(io.Reader) (admission.Interface, error) { return newPodGroups(), nil })
	o.GenericAdmission.Plugins.Register(readyNodesName, func(io.Reader) (admission.Interface, error) { return newReadyNodes(), nil })
	o.GenericAdmission.Plugins.Register(nodeIdentityName, func(io.Reader) (admission.Interface, error) { return newNodeIdentity(), nil })
	o.GenericAdmission.Plugins.Register(guestauth.PluginName, func(io.Reader) (admission.Interface, error) { return guests.Plugin(), nil })
	o.GenericAdmission.Plugins.Register(annotationWarningsName, func(io.Reader) (admission.Interface, error) { return newAnnotationWarnings(), nil })
	o.GenericAdmission.Plugins.Register(networkSeniorityName, func(io.Reader) (admission.Interface, error) { return newNetworkSeniority(), nil })
	o.GenericAdmission.Plugins.Register(scheduleChangesName, func(io.Reader) (admission.Interface, error) { return newScheduleChanges(), nil })
	o.GenericAdmission.Plugins.Register(rootExecName, func(io.Reader) (admission.Interface, error) { return newRootExec(), nil })
	o.GenericAdmission.Plugins.Register(nodeDataName, func(io.Reader) (admission.Interface, error) { return newNodeData(config), nil })
	o.GenericAdmission.RecommendedPluginOrder = append(slices.Clone(o.GenericAdmission.RecommendedPluginOrder), access.GuardName, nodeDataName,
		externalAddressesName, podGroupsName, readyNodesName, nodeIdentityName, guestauth.PluginName, annotationWarningsName, rootExecName,
		networkSeniorityName, scheduleChangesName, longhornClassesName)
	o.GenericAdmission.Plugins.Register(replicaTolerationsName, func(io.Reader) (admission.Interface, error) { return newReplicaTolerations(), nil })
	o.GenericAdmission.Plugins.Register(previewRulesName, func(io.Reader) (admission.Interface, error) { return newPreviewRules(), nil })
	o.GenericAdmission.Plugins.Register(longhornClassesName, func(io.Reader) (admission.Interface, error) { return newLonghornClasses(), nil })
	order := o.GenericAdmission.RecommendedPluginOrder
	order = slices.Insert(order, slices.Index(order, priority.PluginName), previewRulesName)
	o.GenericAdmission.RecommendedPluginOrder = slices.Insert(order, slices.Index(order, defaulttolerationseconds.PluginName), replicaTolerationsName)
	return nil
}

// nodePorts is Kubernetes' default range.
func nodePorts() utilnet.PortRange { return kubeoptions.DefaultServiceNodePortRange }

// addressOnly is a listener that never accepts a connection. Upstream reads the address to advertise from it, and its Run
// ends when the listener is closed.
type addressOnly struct {
	address net.Addr
	closed  chan struct{}
	once    sync.Once
}

func newAddressOnly(address netip.AddrPort) *addressOnly {
	return &addressOnly{address: net.TCPAddrFromAddrPort(address), closed: make(chan struct{})}
}

// Accept waits for Close.
func (l *addressOnly) Accept() (net.Conn, error) {
	<-l.closed
	return nil, net.ErrClosed
}

// Close ends Accept.
func (l *addressOnly) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr is the address to advertise.
func (l *addressOnly) Addr() net.Addr { return l.address }
