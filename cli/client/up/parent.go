package up

import (
	"context"
	"fmt"
	"io"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
)

// readParent returns compose.Input.Parent, which is nil without a stage. The stage's release is that of t.
func (c *Command) readParent(ctx context.Context, warnings io.Writer, t *target, options load.Options,
	project *compose.Project) (*compose.Parent, error) {
	if t.id.Stage == "" {
		return nil, nil
	}
	deployed, stored := readDeployedParent(ctx, warnings, t.api, compose.Name(t.id.Base))
	parent, remarks, err := load.Parent(ctx, options, project, stored)
	if err != nil {
		return nil, err
	}
	for _, remark := range remarks {
		warning.Relayed.Printf(warnings, "%s", stdio.Plain(remark))
	}
	parent.Workloads = deployed.Workloads
	parent.Secrets = deployed.Secrets
	parent.Elsewhere = parent.Elsewhere && len(deployed.Workloads) == 0
	return parent, nil
}

// readDeployedParent reads the parent with the user's own permissions. A stage must deploy without any, and while the parent's shard is down.
func readDeployedParent(ctx context.Context, warnings io.Writer, api kubernetes.Interface, name string) (p compose.Parent, stored map[string]string) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout/2)
	defer cancel()
	t := &target{api: api, namespace: name, release: name}
	stored, err := t.readVariables(ctx)
	if err == nil {
		p.Workloads, err = t.workloads(ctx)
	}
	if err == nil {
		p.Secrets, err = t.secretData(ctx)
	}
	if err != nil {
		warning.Incomplete.Printf(warnings, "%s", stdio.Plain(fmt.Sprintf("only the files of project %s are compared with its stage: %v", name, err)))
	}
	for name, value := range stored {
		p.Secrets = append(p.Secrets, map[string][]byte{name: []byte(value)})
	}
	return p, stored
}

// secretData returns nothing to a user who may not list Secrets.
func (t *target) secretData(ctx context.Context) (all compose.SecretData, err error) {
	list, err := t.api.CoreV1().Secrets(t.namespace).List(ctx, metav1.ListOptions{LabelSelector: compose.ProjectLabel + "=" + t.release})
	if apierrors.IsForbidden(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, secret := range list.Items {
		all = append(all, secret.Data)
	}
	return all, nil
}
