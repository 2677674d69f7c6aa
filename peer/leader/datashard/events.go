package datashard

import (
	"k8s.io/client-go/tools/record"

	"shoal/placement"
)

// Events records the events of decisions, each with the source component that users know from Kubernetes.
type Events struct {
	from func(component string) record.EventRecorder
	made map[string]record.EventRecorder
}

// NewEvents returns a recorder. from creates the recorder of one component.
func NewEvents(from func(component string) record.EventRecorder) Events {
	return Events{from: from, made: map[string]record.EventRecorder{}}
}

// Record records an event. It is not safe for concurrent use.
func (e Events) Record(event placement.Event) {
	recorder := e.made[event.Component]
	if recorder == nil {
		recorder = e.from(event.Component)
		e.made[event.Component] = recorder
	}
	recorder.Event(event.Regarding, event.Type, event.Reason, event.Message)
}
