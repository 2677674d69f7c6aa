package api_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

// TestAWildClientWaitsAlone: a client that has taken all seats of a priority level is queued, requests beyond the queue are rejected with
// Retry-After, and other clients are served meanwhile.
func TestAWildClientWaitsAlone(t *testing.T) {
	addLevel(t, "wide", 100_000)
	addLevel(t, "narrow", 1) // one seat, given the other level's shares
	addFlow(t, "calm", "wide")
	flow := addFlow(t, "wild", "narrow")
	config := must(shared.Remote("wild"))(t)
	eventually(t, func() error { // the server has loaded it
		return metric("apiserver_flowcontrol_nominal_limit_seats", `priority_level="narrow"`, 1)
	})

	first, firstBody := ask(t, config)
	eventually(t, func() error {
		return metric("apiserver_flowcontrol_current_executing_requests", `flow_schema="wild",priority_level="narrow"`, 1)
	})
	second, secondBody := ask(t, config)
	eventually(t, func() error {
		return metric("apiserver_flowcontrol_current_inqueue_requests", `flow_schema="wild",priority_level="narrow"`, 1)
	})
	third, thirdBody := ask(t, config)
	_ = thirdBody.Close()
	if got := <-third; got.code != http.StatusTooManyRequests || got.header.Get("Retry-After") == "" ||
		got.header.Get(flowcontrolv1.ResponseHeaderMatchedFlowSchemaUID) != string(flow.UID) {
		t.Errorf("one too many is answered %+v, want 429 with Retry-After and the FlowSchema's UID", got)
	}
	calm := must(kubernetes.NewForConfig(must(shared.Remote("calm"))(t)))(t)
	who, err := calm.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	if err != nil || who.Status.UserInfo.Username != "calm" {
		t.Errorf("another user: %+v, %v", who, err)
	}

	for i, request := range []struct {
		answer <-chan answered
		body   io.WriteCloser
	}{{first, firstBody}, {second, secondBody}} {
		if _, err := io.WriteString(request.body, `{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}`); err != nil {
			t.Error(err)
		}
		_ = request.body.Close()
		if got := <-request.answer; got.code != http.StatusCreated {
			t.Errorf("request %d that has waited is answered %+v", i+1, got)
		}
	}
}

type answered struct {
	code   int
	header http.Header
	err    error
}

// ask starts a request that every user may make. The request lasts until its body has been sent.
func ask(t *testing.T, config *rest.Config) (<-chan answered, io.WriteCloser) {
	t.Helper()
	client := must(rest.HTTPClientFor(config))(t)
	body, writer := io.Pipe()
	request := must(http.NewRequestWithContext(t.Context(), http.MethodPost, config.Host+"/apis/authentication.k8s.io/v1/selfsubjectreviews", body))(t)
	request.Header.Set("Content-Type", "application/json")
	answer := make(chan answered, 1)
	go func() {
		response, err := client.Do(request)
		if err != nil {
			answer <- answered{err: err}
			return
		}
		_ = response.Body.Close()
		answer <- answered{code: response.StatusCode, header: response.Header}
	}()
	return answer, writer
}

// metric expects a value of one of the server's metrics.
func metric(name, labels string, want int) error {
	text, err := admin.Discovery().RESTClient().Get().AbsPath("/metrics").DoRaw(context.Background())
	if err != nil {
		return err
	}
	if line := fmt.Sprintf("%s{%s} %d\n", name, labels, want); !strings.Contains(string(text), line) {
		return fmt.Errorf("no %s", line)
	}
	return nil
}

func addLevel(t *testing.T, name string, shares int32) {
	t.Helper()
	levels := admin.FlowcontrolV1().PriorityLevelConfigurations()
	must(levels.Create(t.Context(), &flowcontrolv1.PriorityLevelConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: flowcontrolv1.PriorityLevelConfigurationSpec{Type: flowcontrolv1.PriorityLevelEnablementLimited, Limited: &flowcontrolv1.LimitedPriorityLevelConfiguration{
			NominalConcurrencyShares: &shares, BorrowingLimitPercent: new(int32(0)),
			LimitResponse: flowcontrolv1.LimitResponse{
				Type: flowcontrolv1.LimitResponseTypeQueue, Queuing: &flowcontrolv1.QueuingConfiguration{Queues: 1, HandSize: 1, QueueLengthLimit: 1},
			},
		}},
	}, metav1.CreateOptions{}))(t)
	t.Cleanup(func() { _ = levels.Delete(context.Background(), name, metav1.DeleteOptions{}) })
}

// addFlow assigns a user to a priority level.
func addFlow(t *testing.T, user, level string) *flowcontrolv1.FlowSchema {
	t.Helper()
	flows := admin.FlowcontrolV1().FlowSchemas()
	t.Cleanup(func() { _ = flows.Delete(context.Background(), user, metav1.DeleteOptions{}) })
	every := []string{"*"}
	return must(flows.Create(t.Context(), &flowcontrolv1.FlowSchema{
		ObjectMeta: metav1.ObjectMeta{Name: user},
		Spec: flowcontrolv1.FlowSchemaSpec{
			PriorityLevelConfiguration: flowcontrolv1.PriorityLevelConfigurationReference{Name: level}, MatchingPrecedence: 50,
			Rules: []flowcontrolv1.PolicyRulesWithSubjects{{
				Subjects:      []flowcontrolv1.Subject{{Kind: flowcontrolv1.SubjectKindUser, User: &flowcontrolv1.UserSubject{Name: user}}},
				ResourceRules: []flowcontrolv1.ResourcePolicyRule{{Verbs: every, APIGroups: every, Resources: every, ClusterScope: true, Namespaces: every}},
			}},
		},
	}, metav1.CreateOptions{}))(t)
}
