package client

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/kubernetes"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
)

// composeForms say how `peer compose` does what a verb of kubectl's is typed for. %s is the service.
var composeForms = map[string]string{
	"logs": "logs %s", "attach": "logs -f %s", "exec": "exec %s COMMAND", "run": "run --rm %s COMMAND", "cp": "cp %s:PATH LOCAL-PATH",
	"get": "ps %s", "describe": "ps %s", "top": "ps %s", "port-forward": "ps %s", "delete": "stop %s", "rollout": "restart %s",
	"scale": "up --scale %s=N",
}

const hintTimeout = 3 * time.Second

// withServiceHint adds the right command to the error of a verb of kubectl's, if that failed on the name of a Compose service.
func withServiceHint(message string, arguments []string, flags *genericclioptions.ConfigFlags) string {
	if len(arguments) == 0 || composeForms[arguments[0]] == "" {
		return message
	}
	names := suspects(message, arguments[1:])
	if len(names) == 0 {
		return message
	}
	ctx, cancel := context.WithTimeout(context.Background(), hintTimeout)
	defer cancel()
	selection, services := "", []string(nil)
	if project, _, err := load.Project(ctx, load.Options{Profiles: []string{"*"}, ModelOnly: true, Environ: os.Environ()}); err == nil {
		services = project.ServiceNames()
	} else {
		services = deployedServices(ctx, flags)
	}
	if *flags.Namespace != "" {
		selection = "-n " + *flags.Namespace + " "
	}
	for _, name := range names {
		if slices.Contains(services, name) {
			return fmt.Sprintf("%s\n%s is a Compose service: use `peer compose %s%s`", strings.TrimSuffix(message, "\n"), name, selection,
				fmt.Sprintf(composeForms[arguments[0]], name))
		}
	}
	return message
}

// suspects returns the names among the arguments on which a command may have failed.
func suspects(message string, arguments []string) (names []string) {
	isSyntax := strings.Contains(message, `"image" not set`) || strings.Contains(message, "exec [POD] [COMMAND] is not supported")
	for _, argument := range arguments {
		if argument == "--" {
			break
		}
		name, _, _ := strings.Cut(argument, ":")
		name = path.Base(name)
		if !strings.HasPrefix(argument, "-") &&
			(isSyntax || strings.Contains(message, `"`+name+`" not found`) || strings.Contains(message, `resource type "`+name+`"`)) {
			names = append(names, name)
		}
	}
	return names
}

// deployedServices returns the Compose services in the command's namespace. It is a hint, so errors are ignored.
func deployedServices(ctx context.Context, flags *genericclioptions.ConfigFlags) (names []string) {
	if *flags.Namespace == "" {
		return nil
	}
	config, err := flags.ToRESTConfig()
	if err != nil {
		return nil
	}
	api, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil
	}
	list, err := api.AppsV1().Deployments(*flags.Namespace).List(ctx, metav1.ListOptions{LabelSelector: compose.ServiceLabel})
	if err != nil {
		return nil
	}
	for _, deployment := range list.Items {
		names = append(names, deployment.Name)
	}
	return names
}
