package release

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/protocol"
	"shoal/internal/sleep"
	"shoal/peer/wire/releaseapi"
)

// A client of 0.5 neither waits for a running Job nor reads the stored variables. The peer makes up for both.
const (
	// jobHold is how long the peer holds such a client's commit. The API ends a request after a minute.
	jobHold = 40 * time.Second
	jobPoll = time.Second
)

// mayPredate06 reports whether a request may come from a client of 0.5 or earlier. One of 0.6 looks the same unless it sends a Git commit.
func mayPredate06(query url.Values) bool {
	level, _ := strconv.ParseUint(query.Get(releaseapi.LevelParameter), 10, 16) // 0 if it is absent
	return protocol.Level(level) < protocol.Oldest && !query.Has(releaseapi.CommitParameter)
}

// awaitJobs repeats the attempt of an old client while a Job blocks it.
func (s *session) awaitJobs(ctx context.Context, attempt func() (*releaseapi.Result, error)) (result *releaseapi.Result, err error) {
	blocked := func(err error) bool {
		return s.oldClient && apierrors.ReasonForError(err) == releaseapi.ReasonJobRunning
	}
	err = sleep.Retry(ctx, sleep.Retries{Every: jobPoll, Timeout: jobHold, If: blocked}, func() (err error) {
		result, err = attempt()
		return err
	})
	if blocked(err) {
		return nil, refusal(http.StatusConflict, releaseapi.ReasonJobRunning,
			"%v (a client of 0.5 waits no longer: repeat its command when the Job has ended, or upgrade it)", err)
	}
	return result, err
}

// checkStoredVariables refuses a draft of an old client that leaves out stored variables which the deployed services have. That client
// replaces each by the empty string, and would deploy an empty password.
func (s *session) checkStoredVariables(ctx context.Context, d *draft) error {
	if !s.oldClient || d.reverting || d.Remove || !s.may(ctx, "list", secretResource.GroupResource(), s.namespace, "") {
		return nil // the refusal would tell other users something about the values
	}
	stored, err := s.own.CoreV1().Secrets(s.namespace).Get(ctx, releaseapi.VariablesSecret(d.name), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	deployed, err := s.own.CoreV1().Secrets(s.namespace).List(ctx, metav1.ListOptions{LabelSelector: composepod.ProjectLabel + "=" + d.name})
	if err != nil {
		return err
	}
	var lost []string
	for _, o := range d.Objects {
		var next corev1.Secret
		if o.GetKind() != "Secret" || runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &next) != nil {
			continue // the API refuses an invalid Secret
		}
		lost = append(lost, lostVariables(stored.Data, deployed.Items, &next)...)
	}
	if len(lost) == 0 {
		return nil
	}
	slices.Sort(lost)
	return refuse("the deployed services use the stored variables %s, which this deployment leaves empty; a client of 0.5 does not read them: "+
		"upgrade the client, or pass them with --env-file", strings.Join(slices.Compact(lost), ", "))
}

// lostVariables names the stored variables whose values a new Secret of a service has cut out of the service's deployed values.
func lostVariables(stored map[string][]byte, deployed []corev1.Secret, next *corev1.Secret) (names []string) {
	if slices.ContainsFunc(deployed, func(secret corev1.Secret) bool { return secret.Name == next.Name }) {
		return nil // its name is a hash of its values, so the service has them already
	}
	for _, previous := range deployed {
		if previous.Labels[composepod.ServiceLabel] != next.Labels[composepod.ServiceLabel] {
			continue
		}
		for key, after := range next.Data {
			before := previous.Data[key]
			for name, value := range stored {
				if bytes.Contains(before, value) && !bytes.Contains(after, value) && isSubsequence(after, before) {
					names = append(names, name)
				}
			}
		}
	}
	return names
}

// isSubsequence reports whether part is whole without some of its bytes.
func isSubsequence(part, whole []byte) bool {
	for _, b := range whole {
		if len(part) > 0 && part[0] == b {
			part = part[1:]
		}
	}
	return len(part) == 0
}
