package api

import (
	"context"
	"errors"

	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/podexec"
)

const rootExecName = "RootExec"

// rootExec keeps the permission for pods/exec at its meaning in Kubernetes: to act as the container's user. The operations of package podexec that
// can act as root also need the permission to create pods, whose holder could start a root container with the same volumes.
type rootExec struct {
	*admission.Handler
	authorizer authorizer.Authorizer
}

func newRootExec() *rootExec { return &rootExec{Handler: admission.NewHandler(admission.Connect)} }

// SetAuthorizer implements initializer.WantsAuthorizer.
func (p *rootExec) SetAuthorizer(a authorizer.Authorizer) { p.authorizer = a }

// ValidateInitialization implements admission.InitializationValidator.
func (p *rootExec) ValidateInitialization() error {
	if p.authorizer == nil {
		return errors.New(rootExecName + " has no authorizer")
	}
	return nil
}

// Validate implements admission.ValidationInterface.
func (p *rootExec) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	options, is := a.GetObject().(*core.PodExecOptions)
	if !is || !podexec.NeedsRoot(options.Command) {
		return nil
	}
	decision, _, err := p.authorizer.Authorize(ctx, authorizer.AttributesRecord{
		User: a.GetUserInfo(), Verb: "create", Namespace: a.GetNamespace(), APIVersion: "v1", Resource: "pods", ResourceRequest: true,
	})
	if decision == authorizer.DecisionAllow {
		return nil
	}
	return admission.NewForbidden(a, errors.Join(errors.New("copying files or choosing the user needs the permission to create pods"), err))
}
