package gateway

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"shoal/mesh/gateway/control"
)

// Gather implements prometheus.Gatherer with the metrics of this host's gateway process, or none if no process runs. A metric with
// a rule label also gets labels for the object that the rule belongs to.
func (p *Process) Gather() ([]*dto.MetricFamily, error) {
	socket := p.serving.Load()
	if socket == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	client := control.New(*socket)
	defer client.Close()
	text, err := client.Metrics(ctx)
	if err != nil {
		p.Log.Debug("cannot read the gateway's metrics", "error", err) // returning it would fail the peer's own metrics too
		return nil, nil
	}
	return families(text)
}

// Gather implements prometheus.Gatherer.
func (g *Gateway) Gather() ([]*dto.MetricFamily, error) {
	if source, ok := g.Program.(prometheus.Gatherer); ok {
		return source.Gather()
	}
	return nil, nil
}

func families(text []byte) ([]*dto.MetricFamily, error) {
	parser := expfmt.NewTextParser(model.LegacyValidation)
	byName, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("the gateway's metrics: %w", err)
	}
	all := make([]*dto.MetricFamily, 0, len(byName))
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		for _, metric := range byName[name].Metric {
			metric.Label = append(metric.Label, ownerLabels(metric.Label)...)
			slices.SortFunc(metric.Label, func(a, b *dto.LabelPair) int { return strings.Compare(a.GetName(), b.GetName()) })
		}
		all = append(all, byName[name])
	}
	return all, nil
}

// ownerLabels derives the labels kind, namespace and name from the label rule, whose value is like ingress/shop/web/….
func ownerLabels(labels []*dto.LabelPair) []*dto.LabelPair {
	for _, label := range labels {
		if label.GetName() != "rule" {
			continue
		}
		parts := append(strings.SplitN(label.GetValue(), "/", 4), "", "", "")
		return []*dto.LabelPair{
			{Name: new("kind"), Value: &parts[0]}, {Name: new("namespace"), Value: &parts[1]}, {Name: new("name"), Value: &parts[2]},
		}
	}
	return nil
}
