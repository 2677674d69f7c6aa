package noderpc

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/runtime/capacity"
)

// No reservation request from another peer can cause a panic, or make the node grant more than its capacity.
func FuzzReservations(f *testing.F) {
	for _, seed := range []string{
		`{"shard":1,"claims":[{"podUID":"u","namespace":"n","name":"p","requests":{"cpu":"1","memory":"1Gi"},"hostPorts":[{"port":80,"protocol":"TCP"}],"pod":{"spec":{"containers":[{"name":"c"}]}}}]}`,
		`{"claims":[{"podUID":"a","requests":{"cpu":"-9"}},{"podUID":"b","requests":{"cpu":"12"}}]}`,
		`{"claims":[{"podUID":"a","requests":{"cpu":"9223372036854775807"}},{"podUID":"a","requests":{"cpu":"1e30"}},{"podUID":"","requests":{"memory":"-1e30Ei"}}]}`,
		`{"claims":[{"podUID":"a","hostPorts":[{"port":-1},{"port":70000,"protocol":"x"}]},null]}`,
		`[`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, body string) {
		ledger := capacity.NewLedger()
		ledger.SetCapacity(capacity.Capacity{Allocatable: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("8Gi"),
			corev1.ResourcePods: resource.MustParse("10"),
		}})
		ledger.SetRunning(nil)
		w := httptest.NewRecorder()
		Handler(func(_ *http.Request, in ReserveRequest) (ReserveAnswer, error) {
			return ReserveAnswer{Answers: ledger.Reserve(in.Reservations, time.Now()), Foreign: ledger.Held(time.Now())}, nil
		})(w, httptest.NewRequest(http.MethodPost, ReservePath, strings.NewReader(body)))
		if w.Code != http.StatusOK && w.Code != http.StatusBadRequest {
			t.Fatalf("%d: %s", w.Code, w.Body)
		}
		granted := resource.Quantity{}
		for _, held := range ledger.Held(time.Now()) {
			if cpu := held.Requests[corev1.ResourceCPU]; cpu.Sign() > 0 {
				granted.Add(cpu)
			}
		}
		if granted.Cmp(resource.MustParse("4")) > 0 {
			t.Fatalf("%s of 4 CPUs were granted", granted.String())
		}
	})
}

func TestRequestsOfPeersAreBounded(t *testing.T) {
	handler := Handler(func(_ *http.Request, in ReserveRequest) (ReserveAnswer, error) { return ReserveAnswer{}, nil })
	body := `{"claims":[` + strings.Repeat(`{},`, maxMessage/3) + `{}]}`
	w := httptest.NewRecorder()
	handler(w, httptest.NewRequest(http.MethodPost, ReservePath, strings.NewReader(body)))
	if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "too large") {
		t.Errorf("%d bytes: %d %s", len(body), w.Code, w.Body)
	}
}

// Fields that a newer peer adds to a reservation or its response are ignored, and those that an older peer omits are empty. A peer without
// reservations causes an error, which the leader treats like a timeout.
func TestReserveAcrossVersions(t *testing.T) {
	bodies := map[string]string{
		"of this version":  `{"answers":[{"podUID":"u","granted":true}],"foreign":[{"podUID":"f","namespace":"n","name":"p","requests":{"cpu":"1"}}]}`,
		"of a newer one":   `{"answers":[{"podUID":"u","granted":true,"until":"2030"}],"foreign":[{"podUID":"f","namespace":"n","name":"p","requests":{"cpu":"1"},"weight":{"x":1}}],"more":[1]}`,
		"of an older one":  `{"answers":[{"podUID":"u","granted":true}]}`,
		"of a strange one": `{"answers":[]}`,
		"without claims":   "",
	}
	for name, body := range bodies {
		t.Run(name, func(t *testing.T) {
			var request ReserveRequest
			mux := http.NewServeMux()
			if body != "" {
				mux.Handle("POST "+ReservePath, Handler(func(_ *http.Request, in ReserveRequest) (json.RawMessage, error) {
					request = in
					return json.RawMessage(body), nil
				}))
			}
			server := httptest.NewServer(mux)
			defer server.Close()
			client := NewClient(func(ctx context.Context, _, _ string) (net.Conn, error) {
				return (&net.Dialer{}).DialContext(ctx, "tcp", server.Listener.Addr().String())
			})
			answer, err := client.Reserve(t.Context(), "peer", ReserveRequest{Shard: 3, Reservations: []capacity.Reservation{{PodUID: "u"}}})
			switch name {
			case "of a strange one", "without claims":
				if err == nil {
					t.Errorf("no error: %+v", answer)
				}
				return
			case "of an older one":
				if len(answer.Foreign) != 0 {
					t.Errorf("the foreign reservations are %+v", answer.Foreign)
				}
			default:
				if len(answer.Foreign) != 1 || answer.Foreign[0].Requests.Cpu().MilliValue() != 1000 {
					t.Errorf("the foreign reservations are %+v", answer.Foreign)
				}
			}
			if err != nil || !answer.Answers[0].Granted || request.Shard != 3 {
				t.Errorf("%+v, %v", answer, err)
			}
		})
	}
	w := httptest.NewRecorder()
	newer := strings.NewReader(`{"shard":1,"claims":[{"podUID":"u","namespace":"n","name":"p","urgency":7}],"epoch":9}`)
	Handler(func(_ *http.Request, in ReserveRequest) (ReserveAnswer, error) {
		return ReserveAnswer{Answers: []capacity.Answer{{PodUID: in.Reservations[0].PodUID, Granted: true}}}, nil
	})(w, httptest.NewRequest(http.MethodPost, ReservePath, newer))
	if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `"granted":true`) {
		t.Errorf("a newer peer's claim: %d %s", w.Code, w.Body)
	}
}
