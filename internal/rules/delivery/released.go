package delivery

// This file reads the deliveries of 0.4, which recorded neither their order nor their files. An undo can still return to such a revision.

import corev1 "k8s.io/api/core/v1"

// addUnrecorded takes the source of each path without an ordered delivery from the deployed pod templates.
func (p *Planner) addUnrecorded(deployed []*corev1.PodTemplateSpec) {
	for _, pod := range deployed {
		for _, use := range Uses(pod) {
			switch last := p.Last(use); {
			case p.ledgers[use.Claim] == nil, last.Order > 0:
			case last.Source == "":
				p.ledgers[use.Claim][use.Path] = Delivery{Source: use.Source}
			case last.Source != use.Source: // the pod that started last has decided
				p.ledgers[use.Claim][use.Path] = Delivery{Source: "unknown"}
			}
		}
	}
}

// Recall completes a delivery that was recorded without its files.
func (p *Planner) Recall(use Use, files Inventory, checkout string) {
	last := p.Last(use)
	if last.Partial {
		last.Files = last.Files.union(files)
	} else {
		last.Files = files
		last.Checkout = checkout
	}
	p.ledgers[use.Claim][use.Path] = last
}
